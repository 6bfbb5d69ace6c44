//! Lists or reads a token range of which Accord serves the first part, and quorums the last.

use super::{Route, Routes};
use protocol::Range;
use protocol::message::{ListKeys, RangeRead};

/// What a coordinator does next for a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ListLeg {
    /// List this with quorums, and call [`RoutedList::on_read`].
    Quorum(ListKeys),
    /// List this through Accord, and call [`RoutedList::on_read`].
    Accord(ListKeys),
    /// Ask again once the schema has changed.
    Wait,
    /// The result.
    Done(RangeRead),
}

/// One listing or range read.
///
/// It reads the converted part first, which often fills the page. It then reads the part beyond the frozen range before it
/// waits for that. A scan would otherwise meet one frozen range after another, and never overtake the copy.
#[derive(Clone, Debug)]
pub struct RoutedList {
    /// Its range is the part that is still unread.
    list: ListKeys,
    /// What was found before that part, and beyond it.
    before: RangeRead,
    beyond: RangeRead,
    /// The range of the last leg.
    asked: Option<Range>,
}

impl RoutedList {
    /// Starts `list`.
    pub fn new(list: ListKeys) -> Self {
        Self { list, before: RangeRead::default(), beyond: RangeRead::default(), asked: None }
    }

    /// The next leg.
    pub fn next_leg(&mut self, routes: &Routes) -> ListLeg {
        let mut parts = if self.before.through.is_none() { routes.split(&self.list) } else { Vec::new() };
        let starts_converted = self.asked.is_none() && matches!(parts.first(), Some((Route::Accord, _)));
        let last = parts.pop_if(|(route, _)| *route == Route::Quorum && !starts_converted);
        match last.or(parts.into_iter().next()) {
            None => ListLeg::Done(std::mem::take(&mut self.before).join(std::mem::take(&mut self.beyond))),
            Some((Route::Frozen, _)) => ListLeg::Wait,
            Some((route, part)) => {
                self.asked = Some(part.range);
                if route == Route::Accord { ListLeg::Accord(part) } else { ListLeg::Quorum(part) }
            }
        }
    }

    /// Takes the result of the last leg.
    pub fn on_read(&mut self, read: RangeRead) {
        let Some(asked) = self.asked else { return };
        match asked.start.filter(|_| asked.start > self.list.range.start && asked.end == self.list.range.end) {
            Some(start) => {
                self.beyond = read.join(std::mem::take(&mut self.beyond));
                self.list.range.end = start;
            }
            None => {
                self.before = std::mem::take(&mut self.before).join(read);
                self.list.range.start = Some(asked.end);
            }
        }
    }

    /// Whether a leg with quorums that has failed should be routed again, because a fence may have been the cause.
    pub fn retries(&self, routes: &Routes) -> bool {
        let asked = self.asked.map(|range| routes.split(&ListKeys { range, ..self.list.clone() }));
        asked.into_iter().flatten().any(|(route, _)| route != Route::Quorum)
    }
}
