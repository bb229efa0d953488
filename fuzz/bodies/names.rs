//! Fuzzes node, hub, child and kind names. Text is accepted unchanged or rejected with an accurate error. Pids, trace
//! contexts and sortable tokens survive printing and parsing, and names survive encoding and decoding.

use process_hub_core::driver::TraceContext;
use process_hub_core::id::{Boot, ChildId, HubId, IdError, Kind, Member, NodeId, Pid, Token};
use process_hub_core::internals::{HubMessage, Message, decode, encode};

/// Runs one fuzz input, read as text.
pub fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    check(&text, NodeId::MAX_LEN, &NodeId::new(&text).map(|name| name.to_string()));
    check(&text, HubId::MAX_LEN, &HubId::new(&text).map(|name| name.to_string()));
    check(&text, ChildId::MAX_LEN, &ChildId::new(&text).map(|name| name.to_string()));
    check(&text, Kind::MAX_LEN, &Kind::new(&text).map(|name| name.to_string()));

    if let Ok(pid) = text.parse::<Pid>() {
        let printed = pid.to_string();
        assert_eq!(printed.parse(), Ok(pid.clone()), "{printed}");
        // A pid is split at its last two slashes, so the node name may contain slashes too.
        assert!(text.starts_with(pid.node.as_str()));
    }

    if let Some(context) = TraceContext::parse(&text, &text) {
        assert_eq!(context.to_string()[2..], text[2..55]);
        assert_eq!(TraceContext::parse(&context.to_string(), context.state()), Some(context));
    }

    if let Ok(token) = Token::from_sortable_bytes(bytes) {
        assert_eq!(token.to_sortable_bytes(), bytes);
        assert_eq!(Token::from_sortable_text(&token.to_sortable_text()), Ok(token));
    }
    if let Ok(token) = Token::from_sortable_text(&text) {
        assert_eq!(token.to_sortable_text(), text);
    }

    let (Ok(node), Ok(hub)) = (NodeId::new(&text), HubId::new(&text)) else { return };
    let pid = Pid { node: node.clone(), boot: Boot(bytes.len() as u64), sequence: 1 };
    assert_eq!(pid.to_string().parse(), Ok(pid));

    let to = Member { node, boot: Boot(1) };
    let message = Message::Relay { to, hub, body: HubMessage::Bye };
    let mut bytes = Vec::new();
    encode(&message, &mut bytes).expect("within the limits");
    assert_eq!(decode(&bytes), Ok(message));
}

/// Checks that an accepted name equals `text`, has 1 to `most` bytes and no control character, or that the error is
/// accurate.
fn check(text: &str, most: usize, name: &Result<String, IdError>) {
    match name {
        Ok(name) => {
            assert_eq!(name, text);
            assert!((1..=most).contains(&text.len()) && !text.chars().any(char::is_control), "{text:?}");
        }
        Err(IdError::Empty { limit, .. }) => assert!(text.is_empty() && *limit == most),
        Err(IdError::TooLong { limit, len, .. }) => assert!(*len == text.len() && len > limit && *limit == most),
        Err(IdError::Control { at, .. }) => {
            assert!(text[*at..].starts_with(char::is_control) && !text[..*at].chars().any(char::is_control));
        }
        #[allow(unreachable_patterns, reason = "further reasons may come")]
        Err(other) => panic!("{other}"),
    }
}
