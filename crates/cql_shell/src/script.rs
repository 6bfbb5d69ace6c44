//! Streams statements from an argument, a file or standard input, and runs each as soon as it is complete.

use std::fs::File;
use std::io::Cursor;
use std::path::{Path, PathBuf};

use crate::encoding::TextReader;
use crate::error::Error;
use crate::escape::clean;
use crate::shell::{Outcome, Shell};
use crate::splitter::Splitter;

/// A script and the name by which errors refer to it.
pub(crate) struct Source {
    name: Option<String>,
    reader: TextReader,
}

impl Source {
    /// The argument of `--execute`.
    pub(crate) fn text(text: String) -> Self {
        Self { name: None, reader: TextReader::new(Cursor::new(text)) }
    }

    /// Opens a script file, or fails with [`Error::Usage`].
    pub(crate) fn file(path: &Path) -> Result<Self, Error> {
        let name = path.display().to_string();
        let file = File::open(path).map_err(|error| Error::Usage(format!("{name}: {error}")))?;
        Ok(Self { name: Some(name), reader: TextReader::new(file) })
    }

    pub(crate) fn standard_input() -> Self {
        Self { name: Some("stdin".to_owned()), reader: TextReader::new(std::io::stdin()) }
    }

    /// Returns the next chunk, which is empty at the end. Reads on a blocking thread to keep the connection running.
    async fn next(self) -> Result<(Self, String), String> {
        let name = self.name.clone().unwrap_or_else(|| "text".to_owned());
        let read = tokio::task::spawn_blocking(move || {
            let mut source = self;
            source.reader.read().map(|chunk| (source, chunk))
        });
        let outcome = read.await.map_err(|error| format!("{name}: {error}"))?;
        outcome.map_err(|reason| format!("{name}: {reason}"))
    }
}

/// The path of a file that `script` names: in the working directory if it is there, or else beside the script.
pub(crate) fn locate(file: PathBuf, script: Option<&Path>) -> PathBuf {
    let beside = script.map(|script| script.with_file_name(&file));
    beside.filter(|beside| !file.exists() && beside.exists()).unwrap_or(file)
}

/// Runs a script. Stops at the first failed statement unless `--continue` is set.
pub(crate) async fn run(shell: &mut Shell, mut source: Source) -> Outcome {
    let name = source.name.clone();
    let mut splitter = if name.is_some() { Splitter::for_saved_text() } else { Splitter::default() };
    let mut worst = Outcome::Done;
    loop {
        let chunk = match source.next().await {
            Ok((next, chunk)) => {
                source = next;
                chunk
            }
            Err(reason) => return shell.fail(&format!("error: {}\n", clean(&reason))),
        };
        let split = if chunk.is_empty() { splitter.finish() } else { splitter.push(&chunk) };
        while let Some(statement) = splitter.pop() {
            let outcome = shell.run(&statement, name.as_deref()).await;
            if !shell.continues_after(outcome) {
                return outcome;
            }
            if outcome == Outcome::Failed {
                worst = outcome;
            }
        }
        if let Err(error) = split {
            let position = name.as_ref().map_or_else(String::new, |name| format!("{name}: "));
            return shell.fail(&clean(&format!("error: {position}{error}\n")));
        }
        if chunk.is_empty() {
            return worst;
        }
    }
}
