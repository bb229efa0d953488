//! Connection strings, each tried with psql and with the store. The providers' host names are changed to names below
//! `.test`, and `PGHOSTADDR` leads them to loopback.

use std::net::TcpListener;
use std::process::{Command, Output};

use process_hub_durable::StateStore;
use process_hub_durable::store::{AnyStore, StoreId};

use super::server::{Server, database, sql, variable};
use crate::support::until;

/// Each line has a name, the string, variables, psql's result, and `ok` or words of the store's error. `ok 17` needs
/// that version of psql and the server. With `PUBLIC`, the system trusts the server's authority. `DIRECT`
/// leaves out `PGHOSTADDR`.
const TABLE: &str = r"
Neon | postgresql://{login}@ep-1.provider.test:{port}/strings?sslmode=require&channel_binding=require | PUBLIC | ok | ok
Supabase, pooler | postgresql://{login}@pooler.provider.test:{pooler}/strings | PGSSLROOTCERT={ca} | ok | ok
Supabase, for Prisma | postgresql://{login}@pooler.provider.test:{pooler}/strings?pgbouncer=true | | no | `pgbouncer` is not supported
RDS | host=rds.provider.test port={port} dbname=strings user=test sslmode=verify-full sslrootcert={ca} | PGPASSWORD={secret} | ok | ok
Cloud SQL | sslmode=verify-ca sslrootcert={ca} sslcert={dir}/client.crt sslkey={dir}/client.key hostaddr=127.0.0.1 host=other.test port={port} user=certified dbname=strings | | ok | ok
Azure | host=azure.provider.test port={port} dbname=strings user=test password={secret} sslmode=require | PUBLIC | ok | ok
Azure, variables | postgresql:// | PUBLIC PGHOST=azure.provider.test PGPORT={port} PGUSER=test PGPASSWORD={secret} PGDATABASE=strings | ok | ok
DigitalOcean, Aiven | postgres://{login}@db.provider.test:{port}/strings?sslmode=require | | ok | `sslrootcert=FILE`
the same, with its authority | postgres://{login}@db.provider.test:{port}/strings?sslmode=require | PGSSLROOTCERT={ca} | ok | ok
Heroku | postgres://{login}@ec2.provider.test:{self}/postgres | | ok | `sslmode=no-verify`
the same, unchecked | postgres://{login}@ec2.provider.test:{self}/postgres?sslmode=no-verify | | no | ok
Render, Railway | postgresql://{login}@dpg.provider.test:{port}/strings | PUBLIC | ok | ok
PlanetScale | postgresql://{login}@ps.provider.test:{port}/strings?sslmode=verify-full&sslrootcert=system&sslnegotiation=direct | PUBLIC | ok 17 | ok
Fly | postgres://{login}@app.test:{port}/strings?sslmode=disable | | ok | ok
JDBC | jdbc:postgresql://127.0.0.1:{port}/strings | PGHOST=127.0.0.1 PGPORT={port} | no | its scheme is unknown
SQLAlchemy | postgresql+psycopg2://{login}@127.0.0.1:{port}/strings | PGHOST=127.0.0.1 PGPORT={port} | no | its scheme is unknown
prefer | {url}?sslmode=prefer | | ok | `sslrootcert=FILE`
prefer, refused with TLS | {pairs} user=only_plain sslmode=prefer sslrootcert={ca} | | ok | ok
allow, refused without TLS | {pairs} user=only_tls sslmode=allow | | ok | ok
loopback, refused without TLS | {pairs} user=only_tls | | ok | ok
disable, refused without TLS | {pairs} user=only_tls sslmode=disable | | no | pg_hba.conf
ssl=true | {url}?ssl=true&sslrootcert={ca} | | ok | ok
another name | {pairs} host=other.test sslmode=verify-full sslrootcert={ca} | | no | `sslmode=verify-ca`
another authority | {pairs} sslmode=verify-ca sslrootcert={dir}/self-signed.crt | | no | invalid peer certificate
verify-ca without a file | {pairs} host=other.test sslmode=verify-ca | PUBLIC | no | `sslrootcert`
self-signed | {pairs} host=self.provider.test port={self} dbname=postgres sslmode=verify-full sslrootcert={dir}/self-signed.crt | | ok | ok
self-signed, another name | {pairs} host=other.test port={self} dbname=postgres sslmode=verify-full sslrootcert={dir}/self-signed.crt | | no | `sslmode=verify-ca`
self-signed, not listed | {pairs} port={self} dbname=postgres sslmode=verify-ca sslrootcert={ca} | | no | invalid peer certificate
no client certificate | {pairs} user=certified sslmode=require sslrootcert={ca} | | no | client certificate
files at home | host=db.provider.test port={port} dbname=strings user=test sslmode=verify-full | HOME={home} | ok | ok
quotes | {pairs} user = 'odd one' password='a b\'c\\:@' application_name='' | | ok | ok
escapes | postgres://odd%20one:a%20b'c%5C%3A%40@127.0.0.1:{port}/strings | | ok | ok
password file | host=127.0.0.1 port={port} dbname=strings user='odd one' passfile={home}/.pgpass | | ok | ok
options in the query | postgres:///strings?host=127.0.0.1&port={port}&user=test&password={secret} | | ok | ok
the string before variables | {url} | PGPASSWORD=wrong PGUSER=wrong PGDATABASE=wrong | ok | ok
Unix socket | {pairs} host={dir} sslmode=require | DIRECT | ok | ok
server options | {url}?options=-c%20search_path%3Dpublic&keepalives_count=3&connect_timeout=9&gssencmode=disable | | ok | ok
a standby first | postgres://{login}@127.0.0.1:{standby},127.0.0.1:{port}/strings | DIRECT | ok | ok
target_session_attrs | postgres://{login}@127.0.0.1:{standby},127.0.0.1:{port}/strings?target_session_attrs=primary | DIRECT | ok | ok
a hanging host first | postgres://{login}@127.0.0.1:{hangs},127.0.0.1:{port}/strings?connect_timeout=2 | DIRECT | ok | ok
only a standby | {pairs} port={standby} | | ok | it is a replica
a standby is asked for | {pairs} port={standby} target_session_attrs=standby | | ok | `target_session_attrs` must be one of
a wrong password at the pooler | {pairs} port={pooler} password=wrong | | no | cannot be used
a revocation list | {url} | PGSSLCRL={dir}/none | ok | `sslcrl` comes from PGSSLCRL
a key as the authority | {url}?sslrootcert={dir}/client.key&sslmode=verify-ca | | no | it has no line `-----BEGIN CERTIFICATE-----`
a small pool | {url} | PROCESS_HUB_POOL_MAX_CONNS=2 | ok | ok
too small a pool | {url} | PROCESS_HUB_POOL_MAX_CONNS=1 | ok | `pool_max_conns` comes from PROCESS_HUB_POOL_MAX_CONNS
a misspelt option | {url}?ssl_mode=require | | no | `ssl_mode` is not supported
";

const TEST: &str = "postgres::strings::mean_the_same_as_to_psql";
/// With this variable the test only opens that store, so that each string gets its own environment.
const OPEN: &str = "TEST_OPEN_STORE";

fn run(command: &mut Command, text: &str, variables: &str) -> Output {
    command
        .env_clear()
        .env(OPEN, text)
        .env("PATH", variable("PATH"))
        .env("HOME", "/nonexistent")
        .env("PGHOSTADDR", "127.0.0.1");

    for variable in variables.split_whitespace() {
        match variable.split_once('=') {
            Some((name, value)) => command.env(name, value),
            None => command.env_remove("PGHOSTADDR"),
        };
    }

    command.output().unwrap()
}

#[tokio::test]
async fn mean_the_same_as_to_psql() {
    if let Ok(text) = std::env::var(OPEN) {
        let opened = async { AnyStore::from_url(&text)?.open("shop", StoreId(1)).await }.await;
        return println!("\nresult: {}", opened.map_or_else(|error| error.to_string(), |_| "ok".to_owned()));
    }
    let (Some(url), Some(self_signed)) = (database("strings"), Server::primary()) else { return };

    let dir = variable("TEST_SERVERS");
    let home = tempfile::tempdir().unwrap();
    let secret = "only-for-tests";
    self_signed.set("ssl_key_file", &format!("{dir}/self-signed.key"));
    self_signed.set("ssl_cert_file", &format!("{dir}/self-signed.crt"));

    for role in ["certified", "only_plain", "only_tls", "\"odd one\""] {
        sql(&url, &format!("CREATE ROLE {role} LOGIN SUPERUSER PASSWORD '{secret}'"));
    }
    sql(&url, r#"ALTER ROLE "odd one" PASSWORD 'a b''c\:@'"#);

    let standby = variable("TEST_POSTGRES_STANDBY");
    let role = "SELECT count(*) FROM pg_roles WHERE rolname = 'odd one'";
    until("the standby has the database", async || sql(&format!("{standby}/postgres"), role) == "1").await;
    std::fs::create_dir(home.path().join(".postgresql")).unwrap();
    std::fs::copy(format!("{dir}/authority.crt"), home.path().join(".postgresql/root.crt")).unwrap();

    let passwords =
        format!("# other\nother.test:*:*:*:wrong\n*:*:strings:test:{secret}\n*:*:*:odd one:a b'c\\\\\\:@\n");
    let mut file = tempfile::NamedTempFile::new_in(&home).unwrap();
    std::io::Write::write_all(&mut file, passwords.as_bytes()).unwrap();
    file.persist(home.path().join(".pgpass")).unwrap();

    let hangs = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = |name| variable(name).rsplit(':').next().unwrap().to_owned();
    let values = [
        ("PUBLIC", "SSL_CERT_FILE={ca}".to_owned()),
        ("{pairs}", "host=127.0.0.1 port={port} dbname=strings user=test password={secret}".to_owned()),
        ("{login}", "test:{secret}".to_owned()),
        ("{ca}", "{dir}/authority.crt".to_owned()),
        ("{url}", url.clone()),
        ("{secret}", secret.to_owned()),
        ("{dir}", dir),
        ("{home}", home.path().display().to_string()),
        ("{port}", port("TEST_POSTGRES")),
        ("{standby}", port("TEST_POSTGRES_STANDBY")),
        ("{pooler}", port("TEST_POSTGRES_POOLER")),
        ("{self}", self_signed.port.to_string()),
        ("{hangs}", hangs.local_addr().unwrap().port().to_string()),
    ];

    let version: u32 = sql(&url, "SELECT current_setting('server_version_num')::int / 10000")
        .parse()
        .unwrap();
    let mut wrong = Vec::new();
    for line in values
        .iter()
        .fold(TABLE.to_owned(), |table, (name, value)| table.replace(name, value))
        .trim()
        .lines()
    {
        let [name, text, variables, psql, words] =
            line.split('|').map(str::trim).collect::<Vec<_>>().try_into().unwrap();
        if psql == "ok 17" && version < 17 {
            continue;
        }

        let theirs = run(Command::new("psql").args([text, "-wXc", "SELECT"]), text, variables);
        let mut ours = Command::new(std::env::current_exe().unwrap());
        let ours = String::from_utf8(run(ours.args(["--exact", TEST, "--nocapture"]), text, variables).stdout).unwrap();
        let ours = ours.lines().find_map(|line| line.strip_prefix("result: ")).unwrap();
        println!("{name:32} psql: {:5} store: {ours}", theirs.status.success());

        let is_expected = if words == "ok" {
            ours == "ok"
        } else {
            ours.contains(words) && !ours.contains("does not answer")
        };
        if theirs.status.success() != (psql != "no") || !is_expected || ours.contains(secret) {
            wrong.push(format!("{name}: psql: {}; store: {ours}", String::from_utf8_lossy(&theirs.stderr)));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
