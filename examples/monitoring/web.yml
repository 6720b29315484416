# The bcrypt hash of the content of the file "password".
basic_auth_users:
  prometheus: $2b$04$ysOEGCAl2KoSrHxmSVNLd.keqE5eA1LuHctCwfGx73/qwF/PDnq0a
