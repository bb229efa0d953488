/* The parts that inspect.sql chooses from. After a change to a function, raise its version in both files. */
-- tables: a table of the inbox is missing
CREATE TABLE IF NOT EXISTS @.process_hub_inboxes (hub text COLLATE "C" PRIMARY KEY, moves bigint NOT NULL DEFAULT 0);
GRANT SELECT ON @.process_hub_inboxes TO PUBLIC;
CREATE TABLE IF NOT EXISTS @.process_hub_inbox (
    hub text COLLATE "C", number bigint, kind text COLLATE "C" NOT NULL, id text COLLATE "C" NOT NULL, key text,
    message text NOT NULL, sent_ms bigint NOT NULL, attempts bigint NOT NULL DEFAULT 0, retry_ms bigint NOT NULL DEFAULT 0,
    parked boolean NOT NULL DEFAULT false, error text, PRIMARY KEY (hub, number))
    WITH (vacuum_truncate = false, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
-- waiting: the index process_hub_inbox_waiting is missing
CREATE INDEX IF NOT EXISTS process_hub_inbox_waiting ON @.process_hub_inbox (hub, kind, id, number) WHERE NOT parked;
-- due: the index process_hub_due is missing
CREATE INDEX IF NOT EXISTS process_hub_due ON @.process_hub_children (space, due, id) INCLUDE (shard) WHERE due IS NOT NULL;
-- sequences: a sequence of the inbox is missing
CREATE SEQUENCE IF NOT EXISTS @.process_hub_inbox_hinted;
CREATE SEQUENCE IF NOT EXISTS @.process_hub_inbox_number;
-- send: the function process_hub_send is missing or outdated
/* A new function loses the grants that default privileges give it. An existing one keeps its grants. */
DO $process_hub$ DECLARE
    itself text := $name$@.process_hub_send(text, text, text, text, text)$name$;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_proc WHERE oid = to_regprocedure(itself)) THEN
        CREATE FUNCTION @.process_hub_send(text, text, text, text, text) RETURNS bigint LANGUAGE sql AS 'SELECT 0::bigint';
        EXECUTE (SELECT format('REVOKE ALL ON FUNCTION %s FROM PUBLIC%s', itself, string_agg(', ' || grantee::regrole::text, ''))
            FROM pg_proc, aclexplode(proacl) WHERE oid = to_regprocedure(itself) AND grantee NOT IN (0, proowner));
    END IF;
END $process_hub$;
CREATE OR REPLACE FUNCTION @.process_hub_send(hub text, kind text, id text, key text, message text) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $process_hub$
#variable_conflict use_variable
/* Version 2. */
DECLARE
    now_ms bigint := extract(epoch FROM clock_timestamp()) * 1000;
    number bigint;
    itself regprocedure := $name$@.process_hub_send(text, text, text, text, text)$name$;
    problem text := CASE
        WHEN NOT EXISTS (SELECT FROM @.process_hub_inboxes h WHERE h.hub = hub COLLATE "C") THEN
            format('the hub %L has no inbox here: correct the name, or start its nodes', hub)
        WHEN (octet_length(kind) BETWEEN 1 AND 64 AND kind COLLATE "C" !~ '[^A-Za-z0-9._-]') IS NOT TRUE THEN
            'the kind is invalid: give 1 to 64 letters, digits, -, _ or .'
        WHEN (octet_length(id) BETWEEN 1 AND 256 AND id COLLATE "C" !~ E'[\\x01-\\x1f\\x7f]') IS NOT TRUE THEN
            'the id is invalid: give 1 to 256 bytes without control characters'
        WHEN octet_length(key) NOT BETWEEN 1 AND 256 THEN 'the key is invalid: give 1 to 256 bytes, or NULL'
        WHEN (octet_length(message) <= 262144) IS NOT TRUE THEN 'the message is NULL or too large: give up to 256 KiB of JSON'
    END;
BEGIN
    /* A restore without privileges lets every role execute this function, until a node or an administrator revokes that. */
    /* That default stands first in the list of privileges, whereas a deliberate grant to PUBLIC follows that of the owner. */
    IF has_function_privilege('public', itself, 'EXECUTE')
        AND (SELECT coalesce(p.proacl::text ~ '^."?=', true) FROM pg_proc p WHERE p.oid = itself) THEN
        PERFORM FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a WHERE p.oid = itself
            AND pg_has_role(coalesce(nullif(current_setting('role'), 'none')::name, session_user), nullif(a.grantee, 0), 'USAGE');
        IF NOT FOUND THEN
            RAISE insufficient_privilege USING MESSAGE = 'process_hub_send: permission denied: grant EXECUTE to this role';
        END IF;
    END IF;
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'process_hub_send: ' || problem;
    END IF;
    PERFORM message::json;
    /* A move waits for the holders of this lock. No transaction takes it exclusively, so no sender waits. */
    PERFORM pg_advisory_xact_lock_shared(7402, hashtext(hub COLLATE "C"));
    BEGIN
        /* An old snapshot lacks the mark of a move, but cannot lock the row that the move has changed. */
        IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
            PERFORM FROM @.process_hub_inboxes h WHERE h.hub = hub COLLATE "C" FOR SHARE;
        END IF;
        PERFORM FROM @.process_hub_children c WHERE c.space = (hub || '/$hub') COLLATE "C" AND c.id = 'control' AND c.due IS NOT NULL;
        IF FOUND THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = 'process_hub_send: the hub has moved: send to its new store';
        END IF;
        RAISE SQLSTATE 'PH001';
    EXCEPTION WHEN SQLSTATE 'PH001' THEN /* The rollback frees the row for a move, and the table for a new index. */
    END;
    number := nextval($name$@.process_hub_inbox_number$name$);
    /* A copy of the database has lost the value of the sequence. The rollback frees the lock, and keeps the new value. */
    IF number < 1e15 THEN
        BEGIN
            PERFORM pg_advisory_xact_lock(7403);
            PERFORM setval($name$@.process_hub_inbox_number$name$, greatest(now_ms * 1000, (SELECT max(m.number) FROM @.process_hub_inbox m)))
            FROM @.process_hub_inbox_number WHERE last_value < 1e15;
            RAISE SQLSTATE 'PH001';
        EXCEPTION WHEN SQLSTATE 'PH001' THEN
            number := nextval($name$@.process_hub_inbox_number$name$);
        END;
    END IF;
    INSERT INTO @.process_hub_inbox VALUES (hub, number, kind, id, key, message, now_ms);
    /* Transactions that notify commit one at a time and cannot be prepared, so only one a second does. */
    IF (SELECT last_value FROM @.process_hub_inbox_hinted) <> now_ms / 1000 AND current_setting('max_prepared_transactions') = '0' THEN
        PERFORM setval($name$@.process_hub_inbox_hinted$name$, now_ms / 1000), pg_notify('process_hub_inbox', '');
    END IF;
    RETURN number;
END $process_hub$;
-- typed: the function process_hub_send for other types than text is missing or outdated
CREATE OR REPLACE FUNCTION @.process_hub_send(hub text, kind text, id text, key text, message anyelement) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $process_hub$ BEGIN
    /* Version 2. It runs as its caller, who needs the grant for text. coalesce gives the base type of a domain. */
    IF pg_typeof(coalesce(message, NULL)) = 'bytea'::regtype THEN
        RETURN @.process_hub_send(hub, kind, id, key, convert_from(message, 'UTF8'));
    END IF;
    RETURN @.process_hub_send(hub, kind, id, key, to_json(message)::text);
END $process_hub$;
GRANT EXECUTE ON FUNCTION @.process_hub_send(text, text, text, text, anyelement) TO PUBLIC;
-- public: every role may execute process_hub_send, but each sender needs its own grant
REVOKE ALL ON FUNCTION @.process_hub_send(text, text, text, text, text) FROM PUBLIC;
-- user: the node's user may not use the inbox
GRANT ALL ON @.process_hub_inbox, @.process_hub_inboxes TO {user};
-- counter: the node's user may not use the sequence process_hub_inbox_number
GRANT ALL ON @.process_hub_inbox_number TO {user};
-- owner: the owner of process_hub_send lacks privileges, so sending fails
GRANT ALL ON @.process_hub_inbox, @.process_hub_inboxes, @.process_hub_inbox_number, @.process_hub_inbox_hinted TO {owner};
GRANT SELECT ON @.process_hub_children TO {owner};
-- policy: row-level security hides the inbox from the node's user
CREATE POLICY {user} ON @.process_hub_inbox TO {user} USING (true);
-- numbers: the sequence process_hub_inbox_number is behind, so new messages can pass waiting ones
/* Numbers begin at the clock in microseconds, so those of a backup from an older store are lower. */
SELECT pg_advisory_xact_lock(7403);
SELECT setval($name$@.process_hub_inbox_number$name$, greatest(highest + 1000000, (extract(epoch FROM clock_timestamp()) * 1e6)::bigint))
FROM @.process_hub_inbox_number, (SELECT max(number) AS highest FROM @.process_hub_inbox) waiting WHERE NOT is_called OR last_value < highest;
