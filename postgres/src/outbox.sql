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

-- A key is locked by an uncommitted row: a second insert of that row waits. Advisory locks would fill the server's shared memory
-- at about 10,000 keys. A deferred trigger deletes each row before its commit, so the table is always empty to others.
-- The functions run as their owner, so a writer needs no privilege on this table.
DO $create$ BEGIN
    IF to_regclass(format('%I.quorate_outbox_lock', current_schema())) IS NULL THEN
        CREATE TABLE quorate_outbox_lock (key_hash bigint PRIMARY KEY);
        EXECUTE format($functions$
            CREATE OR REPLACE FUNCTION quorate_lock_key(key text) RETURNS void LANGUAGE plpgsql
            SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$ BEGIN
                INSERT INTO %1$I.quorate_outbox_lock VALUES (hashtextextended(key, 0)) ON CONFLICT DO NOTHING;
            END $$;
            -- Any other scan than by `ctid` would let serializable writers of different keys conflict.
            CREATE OR REPLACE FUNCTION quorate_unlock_key() RETURNS trigger LANGUAGE plpgsql
            SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$ BEGIN
                DELETE FROM %1$I.quorate_outbox_lock WHERE ctid = NEW.ctid;
                RETURN NULL;
            END $$
        $functions$, current_schema());
        GRANT EXECUTE ON FUNCTION quorate_lock_key TO PUBLIC;
        CREATE CONSTRAINT TRIGGER unlock AFTER INSERT ON quorate_outbox_lock INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION quorate_unlock_key();
        ALTER TABLE quorate_outbox_lock ENABLE ALWAYS TRIGGER unlock;
    END IF;
END $create$;

-- The lock precedes the number and lasts until the commit, so the numbers of one key are in the order of their commits.
CREATE OR REPLACE FUNCTION quorate_enqueue(key text, kind text, data bytea) RETURNS uuid LANGUAGE sql AS $$
    -- An earlier version of this function has only the advisory lock, and its transactions may still be open. So the first
    -- messages of a transaction take that too.
    SELECT pg_advisory_xact_lock(hashtext('quorate_outbox'), hashtext($1)), set_config('quorate.locks', (locks + 1)::text, true)
        FROM coalesce(nullif(current_setting('quorate.locks', true), '')::int, 0) AS locks WHERE locks < 32;
    SELECT quorate_lock_key($1) WHERE $1 IS NOT NULL;
    INSERT INTO quorate_outbox (key, kind, data) VALUES ($1, $2, $3) RETURNING id;
$$;

CREATE TABLE IF NOT EXISTS quorate_inbox (
    consumer text,
    source text,
    id uuid,
    handled_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (consumer, source, id)
);
