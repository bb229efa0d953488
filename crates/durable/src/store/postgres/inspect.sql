/* Each row has the names for the placeholders of inbox.sql, and one part of that file which the database needs. */
WITH store AS (SELECT relnamespace::regnamespace::text AS schema FROM pg_class WHERE oid = 'process_hub_children'::regclass),
found AS (
    SELECT schema, to_regclass(schema || '.process_hub_inboxes') AS hubs, to_regclass(schema || '.process_hub_inbox') AS inbox,
        to_regclass(schema || '.process_hub_inbox_number') AS numbers, to_regclass(schema || '.process_hub_inbox_hinted') AS hints
    FROM store)
SELECT schema, quote_ident(current_user), coalesce(send.proowner::regrole::text, 'CURRENT_USER'), part
FROM found
LEFT JOIN pg_proc send ON send.oid = to_regprocedure(schema || '.process_hub_send(text, text, text, text, text)')
LEFT JOIN pg_proc typed ON typed.oid = to_regprocedure(schema || '.process_hub_send(text, text, text, text, anyelement)')
LEFT JOIN LATERAL (VALUES
    ('tables', hubs IS NOT NULL AND inbox IS NOT NULL),
    ('waiting', to_regclass(schema || '.process_hub_inbox_waiting') IS NOT NULL),
    ('due', to_regclass(schema || '.process_hub_due') IS NOT NULL),
    ('sequences', numbers IS NOT NULL AND hints IS NOT NULL),
    ('send', substring(send.prosrc FROM 'Version ([0-9]+)')::int >= 2 AND send.prosecdef AND send.proconfig IS NOT NULL
        AND strpos(send.prosrc, ' ' || schema || '.process_hub_') > 0),
    ('typed', substring(typed.prosrc FROM 'Version ([0-9]+)')::int >= 2 AND strpos(typed.prosrc, ' ' || schema || '.process_hub_') > 0),
    ('public', send.oid IS NULL OR send.proacl::text !~ '^."?='),
    ('user', (SELECT bool_and(has_table_privilege(name, privilege) IS TRUE)
        FROM unnest(ARRAY[hubs, inbox]) name, unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) privilege)),
    ('counter', has_sequence_privilege(numbers, 'SELECT') AND has_sequence_privilege(numbers, 'UPDATE')),
    ('owner', send.oid IS NULL OR has_table_privilege(send.proowner, 'process_hub_children', 'SELECT')
        AND has_table_privilege(send.proowner, inbox, 'INSERT')
        AND (SELECT bool_and(has_table_privilege(send.proowner, name, privilege) IS TRUE)
            FROM unnest(ARRAY[hubs, inbox, numbers, hints]) name, unnest('{SELECT, UPDATE}'::text[]) privilege)),
    ('policy', row_security_active(inbox) IS NOT TRUE OR EXISTS (
        SELECT FROM pg_policy, unnest(polroles) role
        WHERE polrelid = inbox AND CASE role WHEN 0 THEN true ELSE pg_has_role(role, 'USAGE') END))
) parts (part, is_sound) ON is_sound IS NOT TRUE
