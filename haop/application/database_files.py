"""The names of the files by which a folder is known as that of a database."""

# PostgreSQL, MySQL, MongoDB, Redis, LMDB, LevelDB, Lucene and Bleve. For Python, and for an awk without intervals.
MARKERS = (
    r"PG_VERSION|ibdata1|WiredTiger|appendonly[.]aof[.]manifest|data[.]mdb|MANIFEST-[0-9][0-9][0-9][0-9][0-9][0-9]+"
    r"|segments_[0-9a-z]+|root[.]bolt"
)
