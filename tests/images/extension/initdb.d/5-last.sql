INSERT INTO seen VALUES ('after exit 0', current_user);
