//! Several `psql` clients send through PgBouncer while nodes are killed. Each message makes a tally schedule its amount
//! under the next free number, so a tally's state lists the messages that have taken effect, in their order.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use crate::backup::{HUB, reaches};
use crate::support::cluster::cluster_with;
use crate::support::process::{Node, assert_prints, client};
use crate::support::{new_database, until, when};

const CLIENTS: usize = 3;
/// The clients pause while the inbox has more messages, so that the delay is not that of an overloaded machine.
const BACKLOG: usize = 30;
const REST: Duration = Duration::from_secs(20);

/// Records how long after its send each message has left the inbox.
const WATCH: &str = "
    CREATE UNLOGGED TABLE delays (ms bigint);
    CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO delays SELECT extract(epoch FROM clock_timestamp()) * 1000 - sent_ms FROM gone; RETURN NULL; END $$;
    CREATE TRIGGER watch AFTER DELETE ON process_hub_inbox REFERENCING OLD TABLE AS gone EXECUTE FUNCTION watch()";

fn sql(url: &str, statement: &str) -> String {
    let done = Command::new("psql").args([url, "-qXAt", "-c", statement]).output().unwrap();
    assert!(done.status.success(), "{statement}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap().trim().to_owned()
}

/// The receiver of a client's transaction, the amounts of its two messages, and whether it commits.
fn transaction(client: usize, number: usize) -> (String, [usize; 2], bool) {
    let amounts = [0, 1].map(|part| (2 * number + part) * CLIENTS + client);
    (
        format!("t{}", number / 250 * 50 + number % 50),
        amounts,
        !(number + number / 50 + client).is_multiple_of(10),
    )
}

fn send(url: &str, client: usize, transactions: usize, sent: &AtomicUsize) {
    let mut psql = Command::new("psql");
    psql.args([url, "-qXAtv", "ON_ERROR_STOP=1"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());

    let mut psql = psql.spawn().unwrap();
    let mut input = psql.stdin.take().unwrap();
    let mut output = BufReader::new(psql.stdout.take().unwrap()).lines();
    for number in 0..transactions {
        let (id, amounts, commits) = transaction(client, number);
        let [first, second] = amounts.map(|add| {
            let key = if client == 0 { format!("'{add}'") } else { "NULL".to_owned() };
            format!(
                r#"process_hub_send('demo', 'tally', '{id}', {key}, '{{"later":{{"add":{add},"after_ms":86400000}}}}')"#
            )
        });

        let pause = if number % 1_000 == 7 + 30 * client {
            "SELECT pg_sleep(2);"
        } else {
            ""
        };
        let end = if commits { "COMMIT" } else { "ROLLBACK" };
        writeln!(input, "BEGIN; SELECT {first}; {pause} SELECT {second}; {end};").unwrap();

        if number % 5 == 4 {
            until("the nodes take messages", || {
                writeln!(input, "SELECT 'waiting ' || count(*) FROM process_hub_inbox;").unwrap();
                let count = output.find_map(|line| line.unwrap().strip_prefix("waiting ")?.parse::<usize>().ok());
                when(count.unwrap() <= BACKLOG, count)
            });
        }
        sent.fetch_add(1, SeqCst);
    }

    drop(input);
    output.for_each(drop);
    assert!(psql.wait().unwrap().success());
}

/// Returns the URL of the database, and the nodes.
fn exact_under_kills(name: &str, messages: usize) -> Option<(String, Vec<Node>)> {
    let url = new_database(name)?;
    let transactions = messages.div_ceil(2 * CLIENTS);
    let pooled = format!("{}/{name}", std::env::var("TEST_POSTGRES_POOLER").unwrap());
    let mut nodes = Vec::from(cluster_with(["n1", "n2", "n3"], &["--store", &pooled]));
    let sent = AtomicUsize::new(0);
    for node in &nodes {
        until("the node serves", || when(node.get("/v1/ready/durable").0 == 200, ()));
    }
    until("the inbox exists", || {
        when(sql(&url, "SELECT to_regclass('process_hub_inbox') IS NOT NULL") == "t", ())
    });
    sql(&url, WATCH);
    thread::scope(|scope| {
        let pooled = pooled.as_str();
        let sent = &sent;
        let clients = Vec::from_iter((0..CLIENTS).map(|at| scope.spawn(move || send(pooled, at, transactions, sent))));
        for quarter in 1..4 {
            // A client ends by itself if the nodes stop taking messages.
            while sent.load(SeqCst) < CLIENTS * transactions * quarter / 4 && !clients.iter().all(|it| it.is_finished())
            {
                thread::sleep(Duration::from_millis(10));
            }

            let victim = nodes.remove(0);
            let name = victim.name.clone();
            victim.kill();

            let restarted = Node::start(&name, &["--store", pooled, "--join", &nodes[0].listen]);
            restarted.ready();
            nodes.push(restarted);
        }
    });
    until("the inbox is empty", || when(sql(&url, "SELECT count(*) FROM process_hub_inbox") == "0", ()));

    let mut committed = BTreeMap::<String, Vec<usize>>::new();
    for (client, number) in (0..CLIENTS).flat_map(|client| (0..transactions).map(move |number| (client, number))) {
        let (id, amounts, commits) = transaction(client, number);
        committed.entry(id).or_default().extend(amounts.into_iter().filter(|_| commits));
    }
    for (id, expected) in &committed {
        let (_, stored) = nodes[0].get(&format!("{HUB}/durable/tally/{id}"));
        let amount = |place: usize| Some(stored["state"]["later"][format!("later-{place}")].as_u64()? as usize);
        let mut applied: Vec<_> = (1..).map_while(amount).collect();
        // A stable sort keeps the order within each client.
        applied.sort_by_key(|amount| amount % CLIENTS);
        assert_eq!(&applied, expected, "{id}: {stored}");
    }
    let delays = sql(
        &url,
        "SELECT percentile_disc('{0.5, 0.9, 0.99, 1}'::float8[]) WITHIN GROUP (ORDER BY ms) FROM delays",
    );
    let all = 2 * CLIENTS * transactions;
    let count = committed.values().map(Vec::len).sum::<usize>();
    println!("{count} of {all} messages were committed, and each took effect once and in order");
    println!("delay in ms (median, p90, p99, longest): {delays}");
    Some((url, nodes))
}

/// The processor time of these processes in milliseconds, where the system shows it.
fn processor_ms(pids: &[String]) -> u64 {
    let ticks = |pid: &String| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?
            .1
            .split(' ')
            .skip(11)
            .take(2)
            .map(|it| it.parse::<u64>().ok())
            .sum::<Option<u64>>()
    };

    10 * pids.iter().filter_map(ticks).sum::<u64>()
}

#[test]
fn messages_take_effect_once_and_in_order_under_kills() {
    exact_under_kills("inbox_small", 600);
}

#[test]
fn a_user_without_an_inbox_gets_findings_and_sql_that_can_be_pasted() {
    let Some(url) = new_database("inbox_unusable") else { return };
    let start = |url: &str| {
        let store = format!("{url}?options=-csearch_path%3Dhub");
        let node = Node::start("n1", &["--store", &store, "--set", "first_start=true"]);
        node.ready();
        node
    };

    sql(
        &url,
        "CREATE SCHEMA hub; CREATE ROLE modest LOGIN PASSWORD 'only-for-tests'; GRANT USAGE ON SCHEMA hub TO modest",
    );
    start(&url).kill();
    sql(&url, "GRANT ALL ON hub.process_hub_store, hub.process_hub_children, hub.process_hub_rows TO modest");
    sql(&url, "DROP FUNCTION hub.process_hub_send(text, text, text, text, text)");
    sql(&url, "ALTER TABLE hub.process_hub_inbox ENABLE ROW LEVEL SECURITY");

    let node = start(&url.replacen("test:", "modest:", 1));
    until("`doctor` reports the inbox", || {
        let (_, printed) = client(&node, &["doctor"]);
        when(
            ["inbox_failing", "store_schema", "store_unchecked"]
                .iter()
                .all(|check| printed.contains(check)),
            printed,
        )
    });
    assert!(client(&node, &["durable", "inbox"]).1.contains("process_hub_send is missing"));

    node.logs(&["an administrator must run: ", "CREATE OR REPLACE FUNCTION"]);
    sql(&url, &client(&node, &["durable", "inbox", "--sql"]).1);
    assert_prints(&node, &["durable", "inbox", "--sql"], "needs no repair");

    sql(&url, r#"SELECT hub.process_hub_send('demo', 'tally', 'c', NULL, '{"add":3}')"#);
    reaches(&node, "c", 3);
}

/// `INBOX_MESSAGES` sets the size.
#[test]
#[ignore = "long"]
fn many_messages_and_the_cost_at_rest_are_measured() {
    let messages = std::env::var("INBOX_MESSAGES").map_or(100_000, |count| count.parse().unwrap());
    let Some((url, nodes)) = exact_under_kills("inbox_large", messages) else { return };

    // The polls slow down, and the server's statistics catch up.
    thread::sleep(REST / 4);

    let backends = sql(&url, "SELECT pid FROM pg_stat_activity WHERE datname = current_database()");
    let backends: Vec<_> = backends.lines().map(str::to_owned).collect();
    let pids: Vec<_> = nodes.iter().map(|node| node.os_pid().to_string()).collect();
    let measure = || -> [u64; 3] {
        let queries = sql(&url, "SELECT xact_commit FROM pg_stat_database WHERE datname = current_database()");
        [queries.parse().unwrap(), processor_ms(&backends), processor_ms(&pids)]
    };
    let before = measure();
    thread::sleep(REST);

    let after = measure();
    let [queries, server, own] = [0, 1, 2].map(|at| after[at].saturating_sub(before[at]) / REST.as_secs());
    println!("three nodes at rest, each second: {queries} queries; {server} ms of the server; {own} ms of the nodes");
}
