//! Compares the inbox's objects with `inbox.sql`, and mends those that this user may.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use process_hub_typed::__private::layer::Symptom;
use tokio_postgres::error::SqlState;

use super::errors::Failure;
use super::probe::ONE_AT_A_TIME;
use super::{Postgres, column};
use crate::store::StoreError;
use crate::store::inbox::Inspection;

/// Each part follows a line `-- NAME: FLAW`. `@` stands for the store's schema.
const PARTS: &str = include_str!("inbox.sql");
const INSPECT: &str = include_str!("inspect.sql");

/// The names of the parts that this file treats specially. `inbox.sql` and `inspect.sql` spell them the same way.
mod part {
    pub(super) const TABLES: &str = "tables";
    pub(super) const WAITING_INDEX: &str = "waiting";
    pub(super) const DUE_INDEX: &str = "due";
    pub(super) const SEND: &str = "send";
    pub(super) const PUBLIC: &str = "public";
    pub(super) const USER: &str = "user";
    pub(super) const COUNTER: &str = "counter";
    pub(super) const NUMBERS: &str = "numbers";
}

/// Other nodes' requests queue behind a change of the schema. So it waits for its lock less long than they do.
pub(super) const BRIEFLY: &str = "SET LOCAL lock_timeout = '100ms'; SET LOCAL statement_timeout = '5s';";

/// Gives a row if the inbox's sequence is unused, or behind the number of a stored message.
const IS_BEHIND: &str = "
    SELECT FROM process_hub_inbox_number WHERE NOT is_called OR last_value < (
        SELECT max((SELECT max(number) FROM process_hub_inbox m WHERE m.hub = h.hub)) FROM process_hub_inboxes h)";

/// The roles that can send, perhaps only because of `ALTER DEFAULT PRIVILEGES`. Such defaults never cover a single
/// column, so a grant on one confirms the role. `PUBLIC` always needs that confirmation.
const DOUBTFUL_SENDERS: &str = "
    SELECT DISTINCT CASE given.grantee WHEN 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END FROM (
        SELECT 'f', proowner, pronamespace, proacl FROM pg_proc
        WHERE oid = to_regprocedure($1 || '.process_hub_send(text, text, text, text, text)')
        UNION ALL SELECT 'r', relowner, relnamespace, relacl FROM pg_class WHERE oid = to_regclass($1 || '.process_hub_inbox')
    ) o (sort, owner, schema, acl), aclexplode(acl) given
    WHERE (given.grantee = 0 OR EXISTS (SELECT FROM pg_default_acl, aclexplode(defaclacl) usual
            WHERE defaclobjtype::text = sort AND defaclrole = owner AND defaclnamespace IN (0, schema)
                AND (usual.grantee, usual.privilege_type) = (given.grantee, given.privilege_type)))
        AND given.privilege_type IN ('EXECUTE', 'INSERT')
        AND CASE given.grantee WHEN 0 THEN true ELSE has_schema_privilege(given.grantee, schema, 'USAGE')
            AND NOT pg_has_role(given.grantee, owner, 'USAGE') AND pg_get_userbyid(given.grantee) <> current_user END
        AND NOT EXISTS (SELECT FROM pg_attribute, aclexplode(attacl) confirmed
            WHERE attrelid = to_regclass($1 || '.process_hub_inboxes') AND confirmed.grantee = given.grantee)";

/// A part of `inbox.sql` that the database needs.
struct Repair {
    name: &'static str,
    flaw: &'static str,
    /// One line, so that it can be copied from a log.
    sql: String,
}

/// The differences between the database and `inbox.sql`.
struct Diagnosis {
    /// In the order of `inbox.sql`.
    repairs: Vec<Repair>,
    /// The store's schema, quoted.
    schema: String,
}

fn script(repairs: &[Repair]) -> String {
    column(repairs.iter().map(|repair| repair.sql.as_str())).join(" ")
}

fn needs(repairs: &[Repair], name: &str) -> bool {
    repairs.iter().any(|repair| repair.name == name)
}

/// Logs the repairs that were `attempted`, and are not `left`.
fn log_mended(attempted: &[Repair], left: &[Repair]) {
    for Repair { name, flaw, .. } in attempted {
        if needs(left, name) {
            continue;
        }

        match *name {
            part::TABLES | part::PUBLIC => crate::log::warn!(flaw, "this node has mended the store's schema"),
            _ => crate::log::info!(flaw, "this node has mended the store's schema"),
        }
    }
}

impl Postgres {
    async fn diagnose(&self) -> Result<Diagnosis, StoreError> {
        let rows = self.query("", (INSPECT, &[])).await?;
        let first = rows.first().ok_or_else(|| self.damaged("it has not answered a query"))?;
        let schema: &str = self.get(first, 0)?;
        let user: &str = self.get(first, 1)?;
        let owner: &str = self.get(first, 2)?;

        let mut needed = Vec::new();
        for row in &rows {
            // A sound database gives one row without a part.
            if let Some(name) = self.get::<Option<&str>>(row, 3)? {
                needed.push(name);
            }
        }

        // A user that may not read the inbox or its sequence cannot compare them, so the sequence counts as behind.
        let is_hidden = needed.contains(&part::USER) || needed.contains(&part::COUNTER);
        if is_hidden || !self.query("", (IS_BEHIND, &[])).await?.is_empty() {
            needed.push(part::NUMBERS);
        }

        let mut repairs = Vec::new();
        for text in PARTS.split("\n-- ") {
            let mut lines = text.lines().map(str::trim);
            let Some((name, flaw)) = lines.next().and_then(|heading| heading.split_once(": ")) else { continue };
            if needed.contains(&name) {
                let template = column(lines).join(" ");
                let sql = template.replace('@', schema).replace("{user}", user).replace("{owner}", owner);
                repairs.push(Repair { name, flaw, sql });
            }
        }

        Ok(Diagnosis { repairs, schema: schema.to_owned() })
    }

    async fn apply(&self, sql: &str) -> Result<(), Failure> {
        self.0
            .pool
            .run(&format!("{ONE_AT_A_TIME} {BRIEFLY} {sql}"), &[])
            .await
            .map(drop)
    }

    /// Fails only if this node cannot take messages afterwards. [`Postgres::inspection`] reports the other flaws.
    pub(super) async fn mend_inbox(&self) -> Result<(), StoreError> {
        let mut repairs = self.diagnose().await?.repairs;
        let lacks_tables = needs(&repairs, part::TABLES);

        // An administrator chooses when to index a table that has rows, since that blocks its writes.
        repairs.retain(|repair| match repair.name {
            part::DUE_INDEX => false,
            part::WAITING_INDEX => lacks_tables,
            _ => true,
        });
        if repairs.is_empty() {
            return Ok(());
        }

        // In one transaction if possible, so that no sender sees half of an inbox.
        let failure = self.apply(&script(&repairs)).await.err();
        if failure.is_some() && !lacks_tables {
            for repair in &repairs {
                // The next inspection shows the result: a refused `GRANT` or `REVOKE` may only warn.
                let _ = self.apply(&repair.sql).await;
            }
        }

        let left = self.diagnose().await?.repairs;
        let is_new_inbox = lacks_tables && needs(&repairs, part::SEND);
        if !is_new_inbox {
            log_mended(&repairs, &left);
        }

        if !needs(&left, part::USER) {
            return Ok(());
        }

        match failure {
            Some(failure) if failure.code != Some(SqlState::INSUFFICIENT_PRIVILEGE) => Err(failure.error),
            _ => Err(self.unfit(format!("this user has no inbox; an administrator must run: {}", script(&left)))),
        }
    }

    pub(super) async fn inspection(&self) -> Result<Inspection, StoreError> {
        let Diagnosis { repairs, schema } = self.diagnose().await?;
        let rows = self.query("", (DOUBTFUL_SENDERS, &[&schema])).await?;
        let mut roles = rows.iter().map(|row| self.get(row, 0)).collect::<Result<Vec<&str>, _>>()?;
        roles.sort_unstable();

        let senders = (!roles.is_empty()).then(|| {
            let problem = format!("perhaps by accident, these roles can send to any child: {}", roles.join(", "));
            let remedy = format!(
                "for each ROLE, run `REVOKE ALL ON FUNCTION {schema}.process_hub_send(text, text, text, text, text) FROM ROLE; \
                 REVOKE ALL ON {schema}.process_hub_inbox FROM ROLE`, or confirm the role with \
                 `GRANT SELECT (hub) ON {schema}.process_hub_inboxes TO ROLE`"
            );

            // Finding `inbox_senders` (warning): while default privileges may let a role send to the
            //   [inbox](../durable/inbox.md#roles-and-schemas)
            Symptom::new("inbox_senders", "default privileges", &problem, &remedy)
        });

        Ok(Inspection { flaw: repairs.first().map(|repair| repair.flaw), sql: script(&repairs), senders })
    }
}
