"""The haop.toml of an adopted stack whose files are synced."""

CONFIG = """
cluster = { name = "shop-ha", postgres = 17, runtime = "compose" }
database = { name = "shop", owner = "shop" }
nodes = [{ name = "db1", port = 5432 }, { name = "db2", port = 5433 }]
backup = { repository = "FOLDER/backups" }
"""
