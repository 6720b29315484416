# The password of monitoring/password.
basic_auth_users:
  prometheus: $2b$04$ysOEGCAl2KoSrHxmSVNLd.keqE5eA1LuHctCwfGx73/qwF/PDnq0a
