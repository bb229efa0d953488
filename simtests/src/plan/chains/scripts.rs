//! Written chains through the corners that the core's scripted tests know.

use super::{NodeAct, Phase};

/// The partition rule, and the phases. A phase lists the sides of its partition, and then its acts.
const SCRIPTS: [(&str, &str); 12] = [
    // A node comes and goes, or newcomers compete for their places.
    ("majority:3", "1234 join 4; 1234 leave 4; 1234 lose 4; 1234 lose 2"),
    ("majority:3", "1234 crash 3 join 4; 14|23 join 3; 1234 forget 4"),
    ("majority:3", "12345 join 4 join 5; 145|23 leave 4; 12345 leave 5; 1|2345"),
    ("static:2:startup-confirm", "1234 lose 3 forget 3; 1234 join 4; 1|234"),
    // The cluster shrinks, and the forgotten nodes return.
    ("majority:5", "12345 crash 4 crash 5 forget 4 forget 5; 12|345 join 4 join 5; 12345"),
    ("majority:5", "12345 lose 4 lose 5 forget 4 forget 5; 12345; 12345 lose 2"),
    ("majority:5", "12|345 forget 3 forget 4 forget 5; 123|45"),
    ("majority:5", "12345 leave 5 leave 4; 12345 crash 3; 12345 join 3"),
    // Only one disk remembers the last promises.
    ("majority:3", "1|23; 12|3 restart 2; 123"),
    ("majority:3", "123 crash 3 restart 2; 123 reset 1; 123 join 3"),
    // Busy children defer their moves.
    ("majority:3", "123 defer 1 defer 2 move 3; 123 defer 3 leave 3; 123 defer 1 join 3"),
    ("divergence", "123 defer 1 defer 2 move 3; 1|23 defer 1 defer 2; 123 defer 3 leave 3"),
];

/// The rule and phases of the script that `number` selects.
pub(super) fn script(number: u64) -> (&'static str, Vec<Phase>) {
    let (rule, text) = SCRIPTS[(number % SCRIPTS.len() as u64) as usize];
    (rule, text.split("; ").map(phase).collect())
}

fn phase(text: &str) -> Phase {
    let words: Vec<&str> = text.split(' ').collect();
    let side = |node| words[0].split('|').position(|side| side.contains(node));
    let act = |words: &[&str]| {
        let deed = match words[0] {
            "move" => NodeAct::Move,
            "restart" => NodeAct::Restart,
            "leave" => NodeAct::Leave,
            "forget" => NodeAct::Forget,
            "crash" => NodeAct::Crash,
            "lose" => NodeAct::Lose,
            "join" => NodeAct::Join,
            "reset" => NodeAct::Reset,
            "defer" => NodeAct::Defer,
            other => unreachable!("a script has the unknown act `{other}`"),
        };
        (deed, usize::from(words[1].as_bytes()[0] - b'1'))
    };
    Phase { sides: ('1'..='9').map_while(side).collect(), acts: words[1..].chunks(2).map(act).collect() }
}
