use super::*;

fn node(name: &str) -> NodeId {
    name.parse().unwrap()
}

/// Each word is a member's letter, followed by its flaws.
fn view(members: &str, is_locked: bool) -> View {
    let seat = |word: &str| {
        let weight = u32::from(!word.contains(":barred"));
        let is_failing = word.contains(":failing");
        (node(&word[..1]), Seat { weight, share: 0, is_failing })
    };

    View { seats: members.split(' ').map(seat).collect(), is_locked }
}

fn lasting_choice(roster: &mut Roster, view: &View, shard: &str, placed: &Placed) -> Server {
    let shard = shard.parse().unwrap();
    let first = roster.choose(Time::ZERO, view, &shard, placed, &Server::Shard);
    roster.choose(Time::ZERO + VACANCY, view, &shard, placed, &first)
}

#[test]
fn a_stand_in_serves_only_while_the_host_cannot() {
    let on = |name| Placed::On(node(name));
    let stand_in = |name| Server::StandIn(node(name));
    for (members, is_locked, placed, expected) in [
        ("a b", false, on("a"), Server::Shard),
        ("a:barred b", false, on("a"), Server::Shard),
        ("a b", true, on("a"), Server::Host(node("a"))),
        ("b", true, on("a"), stand_in("b")),
        ("a:failing b", false, on("a"), stand_in("b")),
        ("a:failing b:failing", false, on("a"), Server::Shard),
        ("a:failing b:failing", true, on("a"), Server::Host(node("a"))),
        ("a:failing c:barred", false, on("a"), Server::Shard),
        ("a:failing c:barred d", false, Placed::Nowhere, stand_in("d")),
        ("a:failing c:barred", true, Placed::Nowhere, stand_in("a")),
        ("c:barred", false, Placed::Nowhere, Server::Missing),
        ("a b", true, Placed::Undeclared, Server::Missing),
    ] {
        let mut roster = Roster::default();
        let view = view(members, is_locked);
        for shard in 0..32 {
            assert_eq!(
                lasting_choice(&mut roster, &view, &format!("s{shard}"), &placed),
                expected,
                "{view:?} {placed:?}"
            );
        }
    }
}

/// The ring gives shard 233 to n7, which is full. So the spread gives it to n6.
#[test]
fn a_stand_in_is_the_node_on_which_the_shard_will_start() {
    let mut roster = Roster::new("cart");
    for (share, cordoned, failing, expected) in
        [(1, "", "", "n6"), (0, "", "", "n7"), (1, "n7", "", "n6"), (1, "n6", "", "n7"), (1, "", "n6", "n7")]
    {
        let seat = |name: String| {
            let weight = u32::from(name != cordoned);
            (node(&name), Seat { weight, share, is_failing: name == failing })
        };
        let view = View { seats: (1..=8).map(|at| seat(format!("n{at}"))).collect(), is_locked: false };
        let server = lasting_choice(&mut roster, &view, "cart.shard.233", &Placed::Nowhere);
        assert_eq!(server, Server::StandIn(node(expected)), "{view:?}");
    }
}

#[test]
fn a_move_neither_begins_nor_interrupts_a_stand_in() {
    let mut roster = Roster::default();
    let shard = "s".parse().unwrap();
    let mut server = Server::Missing;
    for (ms, members, host, stand_in, deadline) in [
        (0, "a", None, None, Some(200)),
        (199, "a", None, None, Some(200)),
        (199, "a", Some("a"), None, None),
        (300, "a", None, None, Some(500)),
        (500, "a", None, Some("a"), None),
        (600, "a:failing b", Some("a"), Some("b"), None),
        (700, "a:failing b", None, Some("b"), None),
        (710, "a:failing b", Some("b"), None, None),
    ] {
        let now = Time::from_millis(ms);
        let placed = host.map(node).map_or(Placed::Nowhere, Placed::On);
        server = roster.choose(now, &view(members, false), &shard, &placed, &server);
        assert_eq!(
            (server.node().map(NodeId::as_str), roster.deadline(now)),
            (stand_in, deadline.map(Time::from_millis)),
            "{ms}"
        );
    }
}
