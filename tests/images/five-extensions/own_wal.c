/* Writes WAL records of its own resource manager, as pg_search does. Only a server that has preloaded it can replay them. */
#include "postgres.h"

#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#include "fmgr.h"

PG_MODULE_MAGIC;

static void redo(XLogReaderState *record) {}
static void describe(StringInfo text, XLogReaderState *record) {}
static const char *identify(uint8 info) { return "NOTHING"; }

static const RmgrData manager = {.rm_name = "own_wal", .rm_redo = redo, .rm_desc = describe, .rm_identify = identify};

/* This also fails if the library is loaded after the server's start, as VectorChord does. */
void _PG_init(void) { RegisterCustomRmgr(RM_EXPERIMENTAL_ID, &manager); }

PG_FUNCTION_INFO_V1(write_own_wal);
Datum write_own_wal(PG_FUNCTION_ARGS)
{
    XLogBeginInsert();
    XLogRegisterData("x", 1);
    XLogInsert(RM_EXPERIMENTAL_ID, 0);
    PG_RETURN_VOID();
}
