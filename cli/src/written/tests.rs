use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::value::Role::{Data, Path, Prefix, Secret, Setting, Store};
use super::value::{self, ResolvedValue, Role};

#[path = "../../../fuzz/bodies/file_values.rs"]
mod body;

fn resolve(text: &str, role: Role) -> Result<ResolvedValue, String> {
    let variables = [("HOME", "/home/ann/"), ("STAGE", "test\n"), ("PW", "a/'"), ("AGAIN", "${STAGE}"), ("EMPTY", "")];
    value::resolve(text, role, &|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
}

#[test]
fn variables_and_the_home_directory_are_expanded() {
    for (role, text, expected) in [
        (Setting, "é${STAGE}-${STAGE}", "étest-test"),
        (Setting, "${AGAIN}", "${STAGE}"),
        (Setting, "literal: $HOME {{x}}", " $HOME {{x}}"),
        (Prefix, "literal:a*", "a*"),
        (Path, "~/${STAGE}", "/home/ann/test"),
        (Path, "~", "/home/ann/"),
        (Path, "literal:~/data", "./~/data"),
        (Store, "sqlite:~/${STAGE}.db?one_machine", "sqlite:/home/ann/test.db?one_machine"),
        (Store, "postgres://u:${PW}@db/${STAGE}", "postgres://u:a%2F%27@db/test"),
        (Store, "postgres://db?password=${PW}&user=${STAGE}", "postgres://db?password=a%2F%27&user=test"),
        (Store, "password = '${PW}' dbname=${STAGE}", r"password = '\a\/\'' dbname=test"),
        (Secret, "${PW}", "a/'"),
        (Secret, "literal:${PW}", "${PW}"),
        (Data, "literal:${STAGE}", "${STAGE}"),
    ] {
        assert_eq!(
            resolve(text, role),
            Ok(ResolvedValue { text: expected.to_owned(), has_suspect_placeholder: false }),
            "{text}"
        );
    }
}

#[test]
fn values_that_mean_themselves_are_kept() {
    for (role, text, has_suspect_placeholder) in [
        (Setting, "5$ or 50%, a: {b}", false),
        (Setting, "user:{{n}}", false),
        (Setting, "Outer$Inner", false),
        (Setting, "$SYS/{{x}}/%AB_C%", false),
        (Setting, "<none>", false),
        (Path, r"C:\Users\RUNNER~1\data", false),
        (Store, "postgres://caf%C3%A9:S3cret$HOME$$%AB%@db/x?options=-c%20a%3Db", false),
        (Store, r"dbname=passwords password='a\' $HOME $(b)' host=db", false),
        (Secret, "$2b$12$HOME{{%X%$$", false),
        (Secret, "literal:abc", false),
        (Secret, "pa${STAGE}ss", true),
        (Secret, "$(cat file)", false),
        (Secret, "{{ token }}", false),
        (Store, "host=db password=$PW", false),
        (Data, "$5 {\"a\":{\"b\":1}} $$", false),
        (Data, "--port=${STAGE}", true),
        (Data, "/opt/bin:$PATH", false),
        (Data, "--log=~/log", false),
    ] {
        assert_eq!(resolve(text, role), Ok(ResolvedValue { text: text.to_owned(), has_suspect_placeholder }), "{text}");
    }
}

#[test]
fn mistakes_are_refused_with_the_escape() {
    for (role, text, words) in [
        (Setting, "${MISSING}", "the variable MISSING is unset"),
        (Setting, "a${EMPTY}", "the variable EMPTY is unset or empty"),
        (Setting, "${STAGE:-test}", "no other placeholder"),
        (Setting, "${STAGE", "no other placeholder"),
        (Setting, "shop\u{a0}", "a space at one end"),
        (Prefix, "ann:*", "no pattern"),
        (Path, "C:\temp", "single quotes"),
        (Path, "~ann/data", "`~USER`"),
        (Store, "postgres://u:hidden@${DB HOST}/x", "no other placeholder"),
        (Secret, "${MISSING}", "the variable MISSING is unset"),
    ] {
        let problem = resolve(text, role).unwrap_err();
        assert!(
            problem.contains(words) && problem.contains("`literal:`") && !problem.contains("hidden"),
            "{problem}"
        );
    }
}

#[test]
fn random_values_keep_the_rules() {
    let pieces: Vec<_> = "$|{|}|${A}|AB|%|(|)|~|/|é| |'|\\|:|@|&|<|>|password=|sqlite:|postgres://"
        .split('|')
        .collect();
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for len in (0..12).cycle().take(3_000) {
        let text: String = (0..len).map(|_| pieces[random.random_range(0..pieces.len())]).collect();
        body::run(text.as_bytes());
    }
}
