//! How far each range has come. A cursor moves only after the target has acknowledged all rows before it, so a copy can
//! continue from any earlier value of this state.

use crate::ranges::Range;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const FORMAT: u32 = 1;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Progress {
    format: u32,
    /// The names of the source and the target.
    clusters: [String; 2],
    tables: BTreeMap<String, TableProgress>,
    /// The id and the identity of the target. A stored file may lack them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    target: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct TableProgress {
    /// Changes if either table is created again, or if paging states would mean something else.
    identity: String,
    counts: Counts,
    range_count: usize,
    /// The unfinished ranges by number.
    cursors: BTreeMap<usize, Cursor>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) range: Range,
    /// The source's paging state; `None` before the first page.
    pub(crate) state: Option<Vec<u8>>,
    /// The rows before the cursor.
    pub(crate) rows: u64,
    share: f64,
}

impl Cursor {
    pub(crate) fn at_start(range: Range) -> Self {
        Self { range, state: None, rows: 0, share: 0.0 }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub(crate) rows: u64,
    /// Rows that the target refused.
    pub(crate) refused: u64,
    /// Rows with only a key, whose write time and expiry CQL does not show.
    pub(crate) bare: u64,
}

impl Counts {
    fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.refused += other.refused;
        self.bare += other.bare;
    }
}

impl Progress {
    pub(crate) fn new(clusters: [String; 2]) -> Self {
        Self { format: FORMAT, clusters, tables: BTreeMap::new(), target: None }
    }

    pub(crate) fn decode(bytes: &[u8], clusters: &[String; 2]) -> Result<Self, String> {
        let progress: Self = serde_json::from_slice(bytes).map_err(|error| format!("it cannot be read: {error}"))?;
        if progress.format != FORMAT {
            return Err(format!("it has the unknown format {}", progress.format));
        }
        if progress.clusters != *clusters {
            let [source, target] = &progress.clusters;
            return Err(format!("it belongs to an import from {source:?} to {target:?}"));
        }
        Ok(progress)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the progress has only maps with simple keys")
    }

    /// Makes all tables start from the beginning if their rows went to another cluster, whose name and table ids may be
    /// the same. Returns whether they did.
    pub(crate) fn retarget(&mut self, target: &str) -> bool {
        let is_other = self.target.replace(target.to_owned()).is_some_and(|known| known != target);
        if is_other {
            self.tables.clear();
        }
        is_other
    }

    /// Makes `table` start from the beginning, unless its progress is that of `identity`.
    pub(crate) fn keep_if(&mut self, table: &str, identity: Option<&str>) {
        if self.tables.get(table).is_some_and(|known| Some(known.identity.as_str()) != identity) {
            self.tables.remove(table);
        }
    }

    /// The unfinished ranges of `table`. A table that has begun keeps its ranges, whatever `ranges` says.
    pub(crate) fn begin(&mut self, table: &str, identity: &str, ranges: &[Range]) -> Vec<(usize, Cursor)> {
        self.keep_if(table, Some(identity));
        let table = self.tables.entry(table.to_owned()).or_insert_with(|| TableProgress {
            identity: identity.to_owned(),
            counts: Counts::default(),
            range_count: ranges.len(),
            cursors: ranges.iter().cloned().map(Cursor::at_start).enumerate().collect(),
        });
        table.cursors.clone().into_iter().collect()
    }

    /// Records a finished page that ends at `token`. Without a paging `state`, it was the last of its range.
    pub(crate) fn advance(&mut self, table: &str, range: usize, state: Option<&[u8]>, token: &[u8], counts: Counts) {
        let Some(table) = self.tables.get_mut(table) else { return };
        table.counts.add(counts);
        if state.is_none() {
            table.cursors.remove(&range);
        } else if let Some(cursor) = table.cursors.get_mut(&range) {
            cursor.state = state.map(<[u8]>::to_vec);
            cursor.rows += counts.rows;
            cursor.share = cursor.share.max(cursor.range.share_below(token));
        }
    }

    pub(crate) fn counts(&self, table: &str) -> Counts {
        self.tables.get(table).map(|table| table.counts).unwrap_or_default()
    }

    pub(crate) fn total(&self, tables: &[&str]) -> Counts {
        let mut total = Counts::default();
        for table in tables {
            total.add(self.counts(table));
        }
        total
    }

    /// Whether no table has begun and not finished.
    pub(crate) fn is_finished(&self) -> bool {
        self.tables.values().all(|table| table.cursors.is_empty())
    }

    /// How many of `tables` are finished, and the share of the ring that each of those in work has behind it.
    pub(crate) fn summary(&self, tables: &[&str]) -> String {
        let mut finished = 0;
        let mut shares = String::new();
        for (name, table) in tables.iter().filter_map(|name| Some((name, self.tables.get(*name)?))) {
            if table.cursors.is_empty() {
                finished += 1;
                continue;
            }
            let left: f64 = table.cursors.values().map(|cursor| 1.0 - cursor.share).sum();
            shares += &format!("; {name} {} %", (100.0 * (1.0 - left / table.range_count as f64)).floor());
        }
        format!("{finished} of {} tables done{shares}", tables.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Cluster;
    use crate::ranges::{MURMUR3, split};

    fn ranges(count: usize) -> Vec<Range> {
        split(&Cluster { partitioner: MURMUR3.to_owned(), ..Cluster::default() }, count)
    }

    fn clusters() -> [String; 2] {
        ["old", "new"].map(str::to_owned)
    }

    /// The first of two ranges is finished, and the second is halfway.
    fn interrupted() -> Progress {
        let mut progress = Progress::new(clusters());
        progress.begin("k.t", "one", &ranges(2));
        let counts = Counts { rows: 10, refused: 1, bare: 0 };
        progress.advance("k.t", 0, None, &[], counts);
        progress.advance("k.t", 1, Some(b"page"), &(1i64 << 62).to_be_bytes(), counts);
        Progress::decode(&progress.encode(), &clusters()).unwrap()
    }

    #[test]
    fn a_restart_continues_each_unfinished_range_at_its_cursor() {
        let mut progress = interrupted();
        assert_eq!(progress.summary(&["k.t", "k.u"]), "0 of 2 tables done; k.t 75 %");
        let [(1, cursor)] = &progress.begin("k.t", "one", &ranges(64))[..] else { panic!("{progress:?}") };
        assert_eq!((cursor.state.as_deref(), cursor.range.clause("t").as_str()), (Some(&b"page"[..]), " WHERE t > 0"));
        assert!(!progress.is_finished());
        progress.advance("k.t", 1, None, &[], Counts::default());
        assert!(progress.is_finished() && progress.begin("k.t", "one", &ranges(2)).is_empty());
        assert_eq!(progress.total(&["k.t", "k.u"]), Counts { rows: 20, refused: 2, bare: 0 });
    }

    #[test]
    fn a_table_that_was_created_again_starts_from_the_beginning() {
        assert_eq!(interrupted().begin("k.t", "another", &ranges(3)).len(), 3);
        let mut progress = interrupted();
        progress.keep_if("k.t", None);
        assert_eq!(progress, Progress::new(clusters()));
    }

    #[test]
    fn a_damaged_file_or_that_of_other_clusters_is_refused() {
        let bytes = interrupted().encode();
        assert!(Progress::decode(&bytes[..bytes.len() - 1], &clusters()).unwrap_err().contains("cannot be read"));
        assert!(Progress::decode(&bytes, &["old", "third"].map(str::to_owned)).unwrap_err().contains("\"new\""));
        let newer = Progress { format: 2, ..interrupted() }.encode();
        assert!(Progress::decode(&newer, &clusters()).unwrap_err().contains("format 2"));
    }
}
