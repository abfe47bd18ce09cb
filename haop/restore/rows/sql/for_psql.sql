-- Written by haop: the undo of {title}. Takes back changes of rows in {transactions}.
-- If it finds conflicts, it lists them in the schema {schema}, and changes nothing else.
-- To undo all but the conflicts, run it with: -v skip_conflicts=on
-- That is final: a later run does not undo the skipped rows and columns.
\set ON_ERROR_STOP on
\set QUIET on
\if :{{?skip_conflicts}}
\else
    \set skip_conflicts off
\endif
\set is_stopped off
SET client_encoding = {encoding};
{steps}
