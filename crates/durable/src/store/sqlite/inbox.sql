CREATE TABLE IF NOT EXISTS process_hub_inboxes (hub TEXT NOT NULL PRIMARY KEY, number INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS process_hub_inbox (
    hub TEXT NOT NULL, number INTEGER NOT NULL, kind TEXT NOT NULL, id TEXT NOT NULL, key TEXT, sent_ms INTEGER NOT NULL,
    attempts INTEGER NOT NULL, retry_ms INTEGER NOT NULL, parked INTEGER NOT NULL, error TEXT, message TEXT NOT NULL,
    PRIMARY KEY (hub, number));
CREATE INDEX IF NOT EXISTS process_hub_inbox_waiting ON process_hub_inbox (hub, kind, id, number) WHERE NOT parked;
CREATE VIEW IF NOT EXISTS process_hub_send (hub, kind, id, key, message) AS SELECT NULL, NULL, NULL, NULL, NULL WHERE 0;
UPDATE process_hub_inboxes SET number = max(number, coalesce((SELECT max(number) FROM process_hub_inbox m WHERE m.hub = process_hub_inboxes.hub), 0));
DROP TRIGGER IF EXISTS process_hub_sending;
CREATE TRIGGER process_hub_sending INSTEAD OF INSERT ON process_hub_send BEGIN
    /* Version 2. */
    SELECT CASE
        WHEN NOT EXISTS (SELECT 1 FROM process_hub_inboxes WHERE hub = new.hub) THEN
            RAISE(ABORT, 'process_hub_send: the hub has no inbox here: correct the name, or start its nodes')
        WHEN typeof(new.id) = 'real' OR typeof(new.key) = 'real' AND CAST(CAST(new.key AS TEXT) AS REAL) <> new.key THEN
            RAISE(ABORT, 'process_hub_send: the id or the key is a floating-point number: bind it as text')
        WHEN instr(CAST(new.kind || new.id || coalesce(new.key, '') AS BLOB), x'00')
            /* Bytes are UTF-8 if each character is encoded again as it was. */
            OR 'blob' IN (typeof(new.id), typeof(new.key)) AND EXISTS (
                WITH RECURSIVE tails (tail) AS (
                    SELECT substr(new.id || ' ' || coalesce(new.key, ''), 1, 513)
                    UNION ALL SELECT substr(tail, 2) FROM tails WHERE length(tail) > 1)
                SELECT 1 FROM tails WHERE char(unicode(tail)) <> substr(tail, 1, 1)) THEN
            RAISE(ABORT, 'process_hub_send: the kind, the id or the key is binary: bind it as text')
        WHEN (length(new.kind) BETWEEN 1 AND 64 AND CAST(new.kind AS TEXT) NOT GLOB '*[^A-Za-z0-9._-]*') IS NOT 1 THEN
            RAISE(ABORT, 'process_hub_send: the kind is invalid: give 1 to 64 letters, digits, -, _ or .')
        WHEN (length(CAST(new.id AS BLOB)) BETWEEN 1 AND 256 AND new.id NOT GLOB '*[' || char(1, 45, 31, 127) || ']*') IS NOT 1 THEN
            RAISE(ABORT, 'process_hub_send: the id is invalid: give 1 to 256 bytes without control characters')
        WHEN length(CAST(new.key AS BLOB)) NOT BETWEEN 1 AND 256 THEN
            RAISE(ABORT, 'process_hub_send: the key is invalid: give 1 to 256 bytes, or NULL')
        WHEN (length(CAST(new.message AS BLOB)) <= 262144) IS NOT 1 THEN
            RAISE(ABORT, 'process_hub_send: the message is NULL or too large: give up to 256 KiB of JSON')
        WHEN NOT json_valid(CAST(new.message AS TEXT)) THEN RAISE(ABORT, 'process_hub_send: the message is not JSON: correct its syntax')
        WHEN EXISTS (SELECT 1 FROM process_hub_children WHERE space = new.hub || '/$hub' AND id = 'control' AND due IS NOT NULL) THEN
            RAISE(ABORT, 'process_hub_send: the hub has moved: send to its new store')
    END;
    UPDATE process_hub_inboxes SET number = number + 1 WHERE hub = new.hub;
    INSERT INTO process_hub_inbox
    SELECT hub, number, CAST(new.kind AS TEXT), CAST(new.id AS TEXT), CAST(new.key AS TEXT),
        CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER), 0, 0, 0, NULL, CAST(new.message AS TEXT)
    FROM process_hub_inboxes WHERE hub = new.hub;
END;
