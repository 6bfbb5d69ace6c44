//! Draws SELECTs.

use super::Draw;
use crate::equivalence::shape::{Holds, Subject};
use crate::equivalence::statement::{Access, Partitions, Select};

impl Draw<'_> {
    pub(super) fn select(&mut self) -> Select {
        if self.rng.percent(20)
            && let Some(select) = self.index_read()
        {
            return select;
        }
        let mut select = Select::all(self.partitions());
        let has_clustering = !self.shape.clustering.is_empty();
        let subjects = self.own(self.shape.subjects());
        let subject = (self.rng.percent(25) && !subjects.is_empty()).then(|| self.pick(&subjects));
        select.filter = subject.map(|subject| self.filter(subject));
        if has_clustering && !matches!(subject, Some(Subject::Clustering(_))) && self.rng.percent(45) {
            let row = self.row();
            select.slice = if self.rng.percent(30) { self.equal(&row) } else { self.range() };
        }
        let is_one_partition = select.partitions != Partitions::Both;
        select.is_reversed = has_clustering && is_one_partition && subject.is_none() && self.rng.percent(25);
        select.is_count = self.rng.percent(12);
        select.limit = (!select.is_count && self.rng.percent(20)).then(|| 1 + self.rng.index(2));
        // Only a read that names its partition can reverse it, and a scan finds partitions in another order.
        let mut accesses = vec![Access::Point, Access::Serial];
        if is_one_partition && !select.is_reversed {
            accesses.extend([Access::Scan; 2]);
            if subject.is_none() && !select.is_count {
                accesses.push(Access::Transaction);
            }
        }
        select.access = self.pick(&accesses);
        select.page_size = self.page_size();
        select
    }

    /// Reads all rows of a partition.
    pub(super) fn final_read(&mut self, partitions: Partitions) -> Select {
        let is_unbounded = self.is_unbounded && partitions == Partitions::First;
        let access = if is_unbounded || self.rng.percent(30) { Access::Scan } else { Access::Point };
        let page_size = if is_unbounded { Some(100) } else { self.page_size() };
        Select { access, page_size, is_unbounded, ..Select::all(partitions) }
    }

    /// Adds up the numbers of the first partition.
    pub(super) fn final_sum(&mut self) -> Select {
        let access = self.pick(&[Access::Point, Access::Scan]);
        let page_size = self.page_size();
        Select { access, page_size, is_count: true, is_grouped: self.rng.percent(50), ..Select::all(Partitions::First) }
    }

    /// A read that one or two indexes serve; `None` if none is on the columns of the case.
    pub(super) fn index_read(&mut self) -> Option<Select> {
        let subjects = self.own(self.shape.indexes.clone());
        if subjects.is_empty() {
            return None;
        }
        let subject = self.pick(&subjects);
        let mut filter = self.filter(subject);
        // Two relations on one column could contradict each other, which is refused.
        let second = self.pick(&subjects);
        if second.column().is_some() && second.column() != subject.column() {
            filter += &format!(" AND {}", self.filter(second));
        }
        let filter = Some(filter);
        let is_unbounded = self.is_unbounded;
        let page_size = if is_unbounded { Some(100) } else { self.page_size() };
        Some(Select { filter, access: Access::Index, page_size, is_unbounded, ..Select::all(Partitions::First) })
    }

    fn page_size(&mut self) -> Option<u32> {
        self.pick(&[None, None, None, Some(1), Some(2)])
    }

    /// Leaves out the columns that the case does not write.
    fn own(&self, mut subjects: Vec<Subject>) -> Vec<Subject> {
        subjects.retain(|subject| subject.column().is_none_or(|column| self.columns.contains(&column)));
        subjects
    }

    /// A relation that an index on `subject` would serve.
    fn filter(&mut self, subject: Subject) -> String {
        let shape = self.shape;
        let column = match subject {
            Subject::Clustering(position) => {
                let column = &shape.clustering[position];
                return format!("{} {}", column.name, self.comparison(column.domain));
            }
            Subject::Values(column) | Subject::Keys(column) | Subject::Entries(column) => &shape.columns[column],
        };
        let name = &column.name;
        match (subject, column.holds) {
            (_, Holds::Whole(domain)) => format!("{name} {}", self.comparison(domain)),
            (Subject::Keys(_), Holds::Map(key, _)) => format!("{name} CONTAINS KEY {}", self.value(key)),
            (Subject::Entries(_), Holds::Map(key, value)) => {
                format!("{name}[{}] = {}", self.value(key), self.value(value))
            }
            (_, Holds::List(of) | Holds::Set(of) | Holds::Map(_, of)) => format!("{name} CONTAINS {}", self.value(of)),
            (_, Holds::Fields | Holds::Counter) => unreachable!("no filter tests {name}"),
        }
    }
}
