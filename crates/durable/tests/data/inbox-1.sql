CREATE TABLE IF NOT EXISTS @.process_hub_inboxes (hub text COLLATE "C" PRIMARY KEY, moves bigint NOT NULL DEFAULT 0);
GRANT SELECT ON @.process_hub_inboxes TO PUBLIC;
CREATE TABLE IF NOT EXISTS @.process_hub_inbox (
    hub text COLLATE "C", number bigint, kind text COLLATE "C" NOT NULL, id text COLLATE "C" NOT NULL, key text,
    message text NOT NULL, sent_ms bigint NOT NULL, attempts bigint NOT NULL DEFAULT 0, retry_ms bigint NOT NULL DEFAULT 0,
    parked boolean NOT NULL DEFAULT false, error text, PRIMARY KEY (hub, number))
    WITH (vacuum_truncate = false, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
CREATE INDEX IF NOT EXISTS process_hub_inbox_waiting ON @.process_hub_inbox (hub, kind, id, number) WHERE NOT parked;
CREATE SEQUENCE IF NOT EXISTS @.process_hub_inbox_hinted;
/* Numbers begin at the clock in microseconds, so those of a backup from an older store are lower. */
DO $process_hub$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_class WHERE oid = to_regclass($name$@.process_hub_inbox_number$name$)) THEN
        CREATE SEQUENCE @.process_hub_inbox_number;
        PERFORM setval($name$@.process_hub_inbox_number$name$, (extract(epoch FROM clock_timestamp()) * 1e6)::bigint);
    END IF;
END $process_hub$;
CREATE OR REPLACE FUNCTION @.process_hub_send(hub text, kind text, id text, key text, message text) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $process_hub$
#variable_conflict use_variable
DECLARE
    now_ms bigint := extract(epoch FROM clock_timestamp()) * 1000;
    number bigint;
    problem text := CASE
        WHEN NOT EXISTS (SELECT FROM @.process_hub_inboxes h WHERE h.hub = hub COLLATE "C") THEN
            format('the hub %L has no inbox here: correct the name, or start its nodes, which need protocol 6', hub)
        WHEN (octet_length(kind) BETWEEN 1 AND 64 AND kind COLLATE "C" !~ '[^A-Za-z0-9._-]') IS NOT TRUE THEN
            'the kind is invalid: give 1 to 64 letters, digits, -, _ or .'
        WHEN (octet_length(id) BETWEEN 1 AND 256 AND id COLLATE "C" !~ E'[\\x01-\\x1f\\x7f]') IS NOT TRUE THEN
            'the id is invalid: give 1 to 256 bytes without control characters'
        WHEN octet_length(key) NOT BETWEEN 1 AND 256 THEN 'the key is invalid: give 1 to 256 bytes, or NULL'
        WHEN (octet_length(message) <= 262144) IS NOT TRUE THEN 'the message is NULL or too large: give up to 256 KiB of JSON'
    END;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'process_hub_send: ' || problem;
    END IF;
    PERFORM message::json;
    /* A move waits for the holders of this lock. No transaction takes it exclusively, so no sender waits. */
    PERFORM pg_advisory_xact_lock_shared(7402, hashtext(hub COLLATE "C"));
    /* An old snapshot lacks the mark of a move, but cannot lock the row that the move has changed. */
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        BEGIN
            PERFORM FROM @.process_hub_inboxes h WHERE h.hub = hub COLLATE "C" FOR SHARE;
            RAISE SQLSTATE 'PH001';
        EXCEPTION WHEN SQLSTATE 'PH001' THEN /* The rollback frees the row for the move. */
        END;
    END IF;
    IF EXISTS (SELECT FROM @.process_hub_children c WHERE c.space = (hub || '/$hub') COLLATE "C" AND c.due IS NOT NULL) THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'process_hub_send: the hub has moved: send to its new store';
    END IF;
    number := nextval($name$@.process_hub_inbox_number$name$);
    INSERT INTO @.process_hub_inbox VALUES (hub, number, kind, id, key, message, now_ms);
    /* Transactions that notify commit one at a time and cannot be prepared, so only one a second does. */
    IF (SELECT last_value FROM @.process_hub_inbox_hinted) <> now_ms / 1000 AND current_setting('max_prepared_transactions') = '0' THEN
        PERFORM setval($name$@.process_hub_inbox_hinted$name$, now_ms / 1000), pg_notify('process_hub_inbox', '');
    END IF;
    RETURN number;
END $process_hub$;
REVOKE ALL ON FUNCTION @.process_hub_send(text, text, text, text, text) FROM PUBLIC;
CREATE OR REPLACE FUNCTION @.process_hub_send(hub text, kind text, id text, key text, message anyelement) RETURNS bigint
LANGUAGE sql AS $process_hub$ SELECT @.process_hub_send(hub, kind, id, key, pg_catalog.to_json(message)::text) $process_hub$;
