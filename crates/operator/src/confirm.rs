//! Asks the operator before a step that cannot be undone.
//!
//! A command first checks all its arguments, then asks once, and only then changes anything.

use node::Error;
use std::io::{self, BufRead, IsTerminal, Write};

/// The most bytes that are read of an answer.
const ANSWER_MAX: u64 = 256;

const FINAL_QUESTION: &str = "This cannot be undone. Continue?";

/// The option of a command that asks.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Confirm {
    /// Do not ask for confirmation.
    #[arg(long, short = 'y')]
    pub yes: bool,
}

impl Confirm {
    /// Asks on a terminal. Without one the step goes ahead, because scripts for earlier releases pass no `--yes`.
    ///
    /// `consequence` says in whole sentences what will be lost.
    ///
    /// # Errors
    /// [`Error::Failed`] unless the operator agrees.
    pub fn ask(self, consequence: &str) -> Result<(), Error> {
        if has_terminal() { self.require(consequence) } else { Ok(()) }
    }

    /// Like [`Self::ask`], but without a terminal the step needs `--yes`.
    ///
    /// # Errors
    /// [`Error::Config`] with neither a terminal nor `--yes`, [`Error::Failed`] unless the operator agrees.
    pub fn require(self, consequence: &str) -> Result<(), Error> {
        self.require_answer(consequence, FINAL_QUESTION)
    }

    /// Like [`Self::require`], for a step that destroys nothing and so has a `question` of its own.
    pub fn require_answer(self, consequence: &str, question: &str) -> Result<(), Error> {
        if self.yes {
            return Ok(());
        }
        if !has_terminal() {
            return Err(Error::Config(format!("{consequence}\nNothing was changed. Pass --yes to go ahead.")));
        }
        prompt(consequence, question, io::stdin().lock(), io::stderr().lock())
    }
}

/// Whether an operator would see the question and could answer it.
fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

fn prompt(consequence: &str, question: &str, input: impl BufRead, mut output: impl Write) -> Result<(), Error> {
    let mut answer = String::new();
    let answered = write!(output, "{consequence}\n{question} [y/N] ")
        .and_then(|()| output.flush())
        .and_then(|()| input.take(ANSWER_MAX).read_line(&mut answer));
    if answered.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(Error::Failed("not confirmed; nothing was changed".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_confirms() {
        let confirms = |answer: &[u8]| prompt("Node 4 leaves.", FINAL_QUESTION, answer, io::sink()).is_ok();
        for answer in ["y\n", "yes\n", " YES\r\n"] {
            assert!(confirms(answer.as_bytes()), "{answer:?}");
        }
        for answer in ["", "\n", "n\n", "yes no\n", "\ny\n"] {
            assert!(!confirms(answer.as_bytes()), "{answer:?}");
        }
        assert!(!confirms(b"\xff\n"));
    }

    #[test]
    fn the_question_follows_the_consequence() {
        let mut shown = Vec::new();
        prompt("Node 4 leaves.", FINAL_QUESTION, &b"y\n"[..], &mut shown).expect("confirmed");
        assert_eq!(shown, b"Node 4 leaves.\nThis cannot be undone. Continue? [y/N] ");
    }
}
