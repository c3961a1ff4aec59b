-- Concurrent `IF NOT EXISTS` can fail, so callers take turns.
SELECT pg_advisory_xact_lock(hashtext('quorate_schema'), 0);

CREATE TABLE IF NOT EXISTS quorate_outbox (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    number bigint GENERATED ALWAYS AS IDENTITY,
    key text NOT NULL CHECK (key <> ''),
    kind text NOT NULL,
    data bytea NOT NULL,
    sent_at timestamptz
);

-- `CREATE INDEX IF NOT EXISTS` would wait for every open writer, even if the index exists.
DO $$ BEGIN
    IF to_regclass('quorate_outbox_unsent') IS NULL THEN
        CREATE INDEX quorate_outbox_unsent ON quorate_outbox (number) WHERE sent_at IS NULL;
    END IF;
END $$;

-- The lock precedes the number and lasts until the commit, so the numbers of one key are in the order of their commits.
CREATE OR REPLACE FUNCTION quorate_enqueue(key text, kind text, data bytea) RETURNS uuid LANGUAGE sql AS $$
    SELECT pg_advisory_xact_lock(hashtext('quorate_outbox'), hashtext($1));
    INSERT INTO quorate_outbox (key, kind, data) VALUES ($1, $2, $3) RETURNING id;
$$;

CREATE TABLE IF NOT EXISTS quorate_inbox (
    consumer text,
    source text,
    id uuid,
    handled_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (consumer, source, id)
);
