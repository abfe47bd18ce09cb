\if :is_stopped
\set SHOW_CONTEXT never
DO $$ BEGIN
    RAISE 'there are conflicts, so {consequence}' USING HINT =
        'Remove their causes, and run this file again. Or skip them, which is final: this file cannot undo skipped rows later. '
        'Note that {foreign_keys_only}. '
        'To undo all other rows and columns, repeat the command with: -v skip_conflicts=on';
END $$;
\endif
