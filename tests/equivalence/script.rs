//! Prints what two paths have run as a script for `accordd cql`, with their different answers as comments.

use super::event::Event;
use super::path::{Companion, KEYSPACE, Table, VAULT, Wrap, create_keyspace};
use super::run::Run;
use super::statement::{Body, Phase};
use super::views;

pub(super) fn script(baseline: &Run<'_>, run: &Run<'_>, differing: Option<usize>, fault: Option<&String>) -> String {
    let mut lines = Vec::from_iter(fault.map(|fault| format!("-- {fault}")));
    lines.extend(create_keyspace(KEYSPACE, 1).map(|text| text + ";"));
    for run in [baseline, run] {
        lines.push(format!("-- The path {}:", run.path.name));
        put_definitions(&mut lines, run);
        put_statements(&mut lines, run, differing);
    }
    lines.join("\n")
}

fn put_definitions(lines: &mut Vec<String>, run: &Run<'_>) {
    let shape = run.case().shape;
    let keyspace = run.place.table.split('.').next().expect("a keyspace");
    let mut statements = Vec::new();
    if keyspace != KEYSPACE {
        statements.extend(create_keyspace(keyspace, if keyspace == VAULT { 4 } else { 1 }));
    }
    statements.extend(run.path.table.definition(&run.path.table.name(keyspace, shape), shape));
    if run.path.table.has_views() {
        statements.extend(views::definitions(&run.place.table, shape));
    }
    if run.path.wraps.contains(&Wrap::References) {
        statements.extend(Table::Keys.definition(&Table::Keys.name(KEYSPACE, shape), shape));
    }
    let companions = [Companion::Transactional, Companion::Quorum, Companion::Hardened].into_iter();
    let is_written = |companion: &Companion| run.exchanges.iter().any(|of| of.text.contains(&companion.table()));
    statements.extend(companions.filter(is_written).map(Companion::definition));
    if keyspace == VAULT {
        lines.push(
            "-- Pass these definitions to `accordd hardened ddl`, and give `accordd cql` a key for them:".to_owned(),
        );
        lines.extend(statements.iter().map(|text| format!("--   \"{text}\"")));
    } else {
        lines.extend(statements.into_iter().map(|text| text + ";"));
    }
}

/// What happens just before a phase.
fn note(run: &Run<'_>, phase: Phase) -> Option<String> {
    let note = match (run.path.event?, phase) {
        (Event::ModeChange, Phase::During) => {
            return Some(format!("ALTER TABLE {} WITH transactional_mode = 'full';", run.place.table));
        }
        (Event::ModeChange, Phase::After) => "The change of mode has ended.",
        (Event::Build, Phase::During) => {
            return Some(views::definitions(&run.place.table, run.case().shape).join(";\n") + ";");
        }
        (Event::Build, Phase::After) => "The builds have ended.",
        (Event::Move, Phase::During) => "The replication factor begins to rise from 2 to 3.",
        (Event::Move, Phase::After) => "The move has ended.",
        (Event::Restore, Phase::After) => {
            "A backup is taken, and the rest runs in the cluster into which it is restored."
        }
        (Event::Feed, Phase::During) => "A consumer of the feed starts at a snapshot.",
        (Event::Feed, Phase::Final) => "The consumer has stored its copy in the table that is read next.",
        _ => return None,
    };
    Some(format!("-- {note}"))
}

fn put_statements(lines: &mut Vec<String>, run: &Run<'_>, differing: Option<usize>) {
    let mut later_phases = [Phase::During, Phase::After, Phase::Final].into_iter().peekable();
    for exchange in &run.exchanges {
        let statement = &run.case().statements[exchange.index];
        while let Some(phase) = later_phases.next_if(|phase| *phase <= statement.phase) {
            lines.extend(note(run, phase));
        }
        let mut remarks = String::new();
        if let Body::Read(select) = &statement.body {
            if let Some(size) = select.page_size.filter(|_| !run.path.is_baseline()) {
                remarks += &format!(" -- in pages of {size}");
            }
        } else if exchange.is_concurrent {
            remarks += " -- sent together with its neighbours";
        }
        lines.push(format!("{};{remarks}", exchange.text));
        if differing == Some(exchange.index) {
            lines.extend(exchange.outcome.to_string().lines().map(|line| format!("--   => {line}")));
            return;
        }
    }
}
