//! The compile errors of the macros, and the examples of their reference.

#[cfg(doctest)]
#[doc = include_str!("../src/child.md")]
mod child {}

#[cfg(doctest)]
#[doc = include_str!("../src/durable.md")]
mod durable {}

/// `.ci/run write_macro_errors` records the errors again, after a change of ours or of the compiler's.
#[test]
#[ignore = "long"]
fn each_mistake_gets_one_error_at_its_line() -> std::io::Result<()> {
    trybuild::TestCases::new().compile_fail("mistakes/*.rs");
    for entry in std::fs::read_dir("mistakes")? {
        let path = entry?.path().with_extension("rs");
        let source = std::fs::read_to_string(&path)?;
        let errors = std::fs::read_to_string(path.with_extension("stderr"))?;
        // A comment in the source has some words of the error, on the line above the mistake.
        let expected = source
            .lines()
            .zip(2..)
            .find_map(|(text, line)| Some((text.split_once("// error: ")?.1, line)));
        let reported: Vec<_> = errors
            .lines()
            .zip(errors.lines().skip(1))
            .filter(|(it, _)| it.starts_with("error"))
            .collect();
        let fits = |(words, line): (&str, usize)| matches!(reported[..], [(error, place)] if error.contains(words) && place.contains(&format!(".rs:{line}:")));
        assert!(expected.is_some_and(fits), "{path:?} expects {expected:?}, and gets:\n{errors}");
    }

    Ok(())
}
