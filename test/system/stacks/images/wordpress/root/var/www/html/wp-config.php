<?php
// The settings come from the variables that the official image knows. NAME_FILE names a file with the value of NAME,
// such as a secret.

function setting($name, $default) {
	if ($file = getenv($name . '_FILE')) {
		return rtrim(file_get_contents($file), "\r\n");
	}
	$value = getenv($name);
	return $value === false ? $default : $value;
}

define('DB_HOST', setting('WORDPRESS_DB_HOST', 'mysql'));
define('DB_USER', setting('WORDPRESS_DB_USER', ''));
define('DB_PASSWORD', setting('WORDPRESS_DB_PASSWORD', ''));
define('DB_NAME', setting('WORDPRESS_DB_NAME', 'wordpress'));
define('DB_CHARSET', setting('WORDPRESS_DB_CHARSET', 'utf8'));
define('DB_COLLATE', setting('WORDPRESS_DB_COLLATE', ''));
$table_prefix = setting('WORDPRESS_TABLE_PREFIX', 'wp_');

foreach (['AUTH', 'SECURE_AUTH', 'LOGGED_IN', 'NONCE'] as $use) {
	define($use . '_KEY', setting("WORDPRESS_{$use}_KEY", 'a phrase of the lab'));
	define($use . '_SALT', setting("WORDPRESS_{$use}_SALT", 'a phrase of the lab'));
}
define('WP_DEBUG', (bool) setting('WORDPRESS_DEBUG', ''));
define('WP_HTTP_BLOCK_EXTERNAL', true); // a lab asks nobody outside for updates
eval(setting('WORDPRESS_CONFIG_EXTRA', ''));

defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
