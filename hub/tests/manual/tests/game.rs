//! The program of the README, as processes.

#[test]
fn the_front_pages_print_the_whole_program() {
    let (_, code) = include_str!("../src/bin/game.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../../../../README.md").contains(code), "README.md differs from game.rs");
    assert!(include_str!("../../../README.md").contains(code), "hub/README.md differs from game.rs");
    assert!(include_str!("../../../src/guide.md").contains(code), "hub/src/guide.md differs from game.rs");

    let tutorial = include_str!("../../../../docs/start/tutorial.md");
    assert!(tutorial.contains(code), "docs/start/tutorial.md differs from game.rs");
}

#[cfg(unix)]
mod roll {
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;
    use std::process::{Child, Command, Stdio};
    use std::sync::mpsc::{self, Receiver};
    use std::time::Duration;

    /// Dropping it kills the process.
    struct Player {
        process: Child,
        lines: Receiver<String>,
    }

    impl Player {
        fn start(name: &str, listen: &str, join: &str) -> Self {
            let mut command = Command::new(env!("CARGO_BIN_EXE_game"));
            let mut process = command.args([name, listen, join]).stdout(Stdio::piped()).spawn().unwrap();

            let output = BufReader::new(process.stdout.take().unwrap());
            let (printed, lines) = mpsc::channel();
            std::thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| printed.send(line)));
            Self { process, lines }
        }

        /// Reads up to the first score from `node`, which must exceed `last`. No score on the way may fall.
        fn score_on(&self, node: &str, last: u32) -> u32 {
            let mut previous = 0;
            loop {
                let line = self.lines.recv_timeout(Duration::from_secs(60)).unwrap();
                let (score, place) = line.trim_start_matches("score ").split_once(" on ").unwrap_or((&line, ""));
                let score: u32 = score.parse().map_err(|_| &line).unwrap();
                assert!(score > previous, "the score fell from {previous} to {score}");
                previous = score;

                if place == node {
                    assert!(score > last, "the score fell from {last} to {score}");
                    return score;
                }
            }
        }

        fn await_line(&self) {
            self.lines.recv_timeout(Duration::from_secs(60)).unwrap();
        }

        fn terminate(mut self) {
            let pid = self.process.id().to_string();
            assert!(
                Command::new("sh")
                    .args(["-c", "kill -TERM $0", &pid])
                    .status()
                    .unwrap()
                    .success()
            );
            assert!(self.process.wait().unwrap().success());
        }
    }

    impl Drop for Player {
        fn drop(&mut self) {
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
    }

    #[test]
    fn the_score_outlives_each_node() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [first, second] = listeners.map(|listener| listener.local_addr().unwrap().to_string());
        let n1 = Player::start("n1", &first, &second);
        let score = (0..4).fold(0, |last, _| n1.score_on("n1", last));

        let n2 = Player::start("n2", &second, &first);
        n2.await_line();
        n1.terminate();
        let score = n2.score_on("n2", score);

        let n1 = Player::start("n1", &first, &second);
        n1.await_line();
        n2.terminate();
        n1.score_on("n1", score);
    }
}
