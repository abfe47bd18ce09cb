-- Written by haop: the undo of {title}. Takes back changes of rows in one transaction.
-- If it finds conflicts, it lists them in the schema {schema}, and changes nothing else.
-- To undo all but the conflicts, run it with: -v skip_conflicts=on
-- That is final: a later run does not undo the skipped rows and columns.
\set ON_ERROR_STOP on
\set QUIET on
\if :{{?skip_conflicts}}
\else
    \set skip_conflicts off
\endif
SET client_encoding = UTF8;
{transaction}
\if :is_stopped
\set SHOW_CONTEXT never
DO $$ BEGIN
    RAISE 'there are conflicts, so nothing was undone' USING HINT =
        'Remove their causes, and run this file again. Or skip them, which is final: this file cannot undo skipped rows later. '
        'Note that {foreign_keys_only}. '
        'To undo all other rows and columns, repeat the command with: -v skip_conflicts=on';
END $$;
\endif
