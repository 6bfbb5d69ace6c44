//! The line editor: multi-line input, persistent history and tab completion.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::DefaultHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor, Helper};
use unicode_width::UnicodeWidthStr;

use crate::error::Error;
use crate::names::Names;
use crate::secret::may_contain_password;
use crate::splitter::is_complete;

/// Maximum number of history entries.
const ENTRIES_MAX: usize = 1000;
/// Maximum size of a history entry, in bytes.
const ENTRY_MAX: usize = 16 << 10;

/// Schema names, updated by the shell and read by the editor for completion.
pub(crate) type SharedNames = Arc<Mutex<Names>>;

/// The result of one prompt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// One or more complete statements.
    Text(String),
    /// Ctrl-C discarded the input.
    Dropped,
    /// Ctrl-D.
    End,
}

/// A line editor and its history file.
pub(crate) struct Terminal {
    editor: Editor<CqlHelper, DefaultHistory>,
    history: Option<PathBuf>,
}

impl Terminal {
    /// Opens the editor and loads the history. Fails with [`Error::Failed`] if the terminal cannot be used.
    pub(crate) fn open(names: SharedNames) -> Result<Self, Error> {
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .max_history_size(ENTRIES_MAX)
            .and_then(|builder| builder.history_ignore_dups(true))
            .map_err(failed)?
            .history_ignore_space(true)
            .build();
        let mut editor = Editor::with_config(config).map_err(failed)?;
        editor.set_helper(Some(CqlHelper { names, earlier: String::new() }));
        let history = history_file();
        if let Some(file) = &history {
            // The file does not exist on first use.
            let _ = editor.load_history(file);
        }
        Ok(Self { editor, history })
    }

    /// Blocks until the user has entered complete statements. Fails with [`Error::Failed`] if the terminal is closed.
    pub(crate) fn read(&mut self, prompt: &str) -> Result<Input, Error> {
        let continuation = format!("{:>1$}", "... ", prompt.width());
        let mut text = String::new();
        loop {
            if let Some(helper) = self.editor.helper_mut() {
                helper.earlier.clone_from(&text);
            }
            match self.editor.readline(if text.is_empty() { prompt } else { continuation.as_str() }) {
                Ok(line) => text += &line,
                Err(ReadlineError::Eof) if text.is_empty() => return Ok(Input::End),
                Err(ReadlineError::Interrupted | ReadlineError::Eof) => return Ok(Input::Dropped),
                Err(error) => return Err(failed(error)),
            }
            if is_complete(&text) {
                if belongs_in_history(&text) {
                    let _ = self.editor.add_history_entry(text.trim());
                }
                return Ok(Input::Text(text));
            }
            text.push('\n');
        }
    }

    /// Saves the history, ignoring I/O errors.
    pub(crate) fn save(&mut self) {
        if let Some(file) = &self.history {
            if let Some(directory) = file.parent() {
                let _ = std::fs::create_dir_all(directory);
            }
            let _ = self.editor.save_history(file);
        }
    }
}

/// Keeps passwords, blank input and very long input out of the history file.
fn belongs_in_history(text: &str) -> bool {
    let is_secret = text.to_ascii_uppercase().contains("PASSWORD") || may_contain_password(text);
    !text.trim().is_empty() && text.len() <= ENTRY_MAX && !is_secret
}

fn history_file() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/state"));
    Some(state.or_else(home)?.join("accordd/cql_history"))
}

fn failed(error: ReadlineError) -> Error {
    Error::Failed(format!("terminal: {error}"))
}

/// Provides completion to the editor.
struct CqlHelper {
    names: SharedNames,
    /// The lines of the unfinished statement, each with its newline.
    earlier: String,
}

impl Helper for CqlHelper {}
impl Highlighter for CqlHelper {}
impl Validator for CqlHelper {}

impl Hinter for CqlHelper {
    type Hint = String;
}

impl Completer for CqlHelper {
    type Candidate = String;

    fn complete(&self, line: &str, position: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let (start, found) = names.complete(&format!("{}{line}", self.earlier), self.earlier.len() + position);
        Ok((start - self.earlier.len(), found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_and_long_texts_are_not_kept() {
        assert!(belongs_in_history("SELECT 1;"));
        assert!(!belongs_in_history("CREATE ROLE r WITH password = 'x';"));
        assert!(!belongs_in_history("LOGIN r 'x'"));
        assert!(!belongs_in_history(" \n"));
        assert!(!belongs_in_history(&"x".repeat(ENTRY_MAX + 1)));
    }
}
