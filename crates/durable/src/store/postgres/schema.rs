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

/// Other nodes' requests queue behind a change of the schema. So it waits for its lock less long than they do.
pub(super) const BRIEFLY: &str = "SET LOCAL lock_timeout = '100ms'; SET LOCAL statement_timeout = '5s';";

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

fn script(repairs: &[Repair]) -> String {
    column(repairs.iter().map(|repair| repair.sql.as_str())).join(" ")
}

fn needs(repairs: &[Repair], name: &str) -> bool {
    repairs.iter().any(|repair| repair.name == name)
}

impl Postgres {
    /// Also returns the store's schema, quoted.
    async fn repairs(&self) -> Result<(Vec<Repair>, String), StoreError> {
        let rows = self.query("", (INSPECT, &[])).await?;
        let first = rows.first().ok_or_else(|| self.damaged("it has not answered a query"))?;
        let schema: &str = self.get(first, 0)?;

        let user: &str = self.get(first, 1)?;
        let owner: &str = self.get(first, 2)?;
        let mut names = rows
            .iter()
            .map(|row| self.get(row, 3))
            .collect::<Result<Vec<Option<&str>>, _>>()?;
        let is_hidden = names.contains(&Some("user")) || names.contains(&Some("counter"));
        if is_hidden || !self.query("", (IS_BEHIND, &[])).await?.is_empty() {
            names.push(Some("numbers"));
        }

        let repairs = PARTS.split("\n-- ").filter_map(|part| {
            let mut lines = part.lines().map(str::trim);
            let (name, flaw) = lines.next()?.split_once(": ").filter(|(name, _)| names.contains(&Some(name)))?;
            let sql = column(lines)
                .join(" ")
                .replace('@', schema)
                .replace("{user}", user)
                .replace("{owner}", owner);
            Some(Repair { name, flaw, sql })
        });

        Ok((repairs.collect(), schema.to_owned()))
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
        let mut before = self.repairs().await?.0;
        let mut obstacle = None;

        // An administrator chooses when to index a table that has rows, since that blocks its writes.
        let lacks_tables = needs(&before, "tables");
        before.retain(|repair| repair.name != "due" && (repair.name != "waiting" || lacks_tables));
        if before.is_empty() {
            return Ok(());
        }

        // In one transaction if possible, so that no sender sees half of an inbox.
        if let Err(failure) = self.apply(&script(&before)).await {
            obstacle = Some(failure).filter(|it| it.code != Some(SqlState::INSUFFICIENT_PRIVILEGE));
            if !lacks_tables {
                for repair in &before {
                    // The next inspection shows the result: a refused `GRANT` or `REVOKE` may only warn.
                    let _ = self.apply(&repair.sql).await;
                }
            }
        }

        let left = self.repairs().await?.0;
        let is_new = lacks_tables && needs(&before, "send");
        for Repair { name, flaw, .. } in before.iter().filter(|it| !is_new && !needs(&left, it.name)) {
            match *name {
                "tables" | "public" => crate::log::warn!(flaw, "this node has mended the store's schema"),
                _ => crate::log::info!(flaw, "this node has mended the store's schema"),
            }
        }

        if !needs(&left, "user") {
            return Ok(());
        }

        let refusal = || self.unfit(format!("this user has no inbox; an administrator must run: {}", script(&left)));
        Err(obstacle.map_or_else(refusal, |failure| failure.error))
    }

    pub(super) async fn inspection(&self) -> Result<Inspection, StoreError> {
        let (repairs, schema) = self.repairs().await?;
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
