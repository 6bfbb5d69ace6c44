//! Creates a workload's keyspace and table.

use crate::error::Error;

/// Returns [`Error::Usage`] unless `keyspace` is a valid unquoted keyspace name.
pub(crate) fn check_name(keyspace: &str) -> Result<(), Error> {
    let mut letters = keyspace.chars();
    let plain = letters.next().is_some_and(|first| first.is_ascii_alphabetic())
        && letters.all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    if plain && keyspace.len() <= 48 {
        return Ok(());
    }
    Err(Error::Usage(format!("--keyspace `{keyspace}` must be a letter and up to 47 letters, digits or underscores")))
}

pub(crate) fn create_keyspace(keyspace: &str, rf: u8) -> String {
    format!(
        "CREATE KEYSPACE IF NOT EXISTS {keyspace} \
         WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {rf}}}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_need_quoting_are_rejected() {
        for (name, good) in [("bank", true), ("Bank_2", true), ("", false), ("2bank", false), ("b; DROP", false)] {
            assert_eq!(check_name(name).is_ok(), good, "{name}");
        }
    }
}
