//! Creates the views and unique indexes of a plan, and waits until the target has built them.

use crate::catalog::Build;
use crate::output::{log, say};
use crate::plan::Step;
use crate::rows::Statement;
use crate::side::Side;
use crate::{Error, survey};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_PERIOD: Duration = Duration::from_millis(200);
const REPORT_PERIOD: Duration = Duration::from_secs(5);

/// Returns whether all are built. One that fails does not keep the others from being built.
pub(crate) async fn build(target: &Side, views: &[Step]) -> Result<bool, Error> {
    let mut refusals = Vec::new();
    for Step { what, text, .. } in views {
        refusals.push(match target.write(&[Statement { text: text.clone(), values: Vec::new() }]).await {
            Ok(_) => None,
            Err(Error::Refused(why)) => Some(why),
            Err(error) => return Err(error.during(&format!("creating {what}"))),
        });
    }
    let mut are_built = true;
    for (Step { what, .. }, mut failure) in views.iter().zip(refusals) {
        if failure.is_none() {
            failure = await_build(target, what).await.map_err(|error| error.during(&format!("building {what}")))?;
        }
        are_built &= failure.is_none();
        say(&failure.map_or_else(|| format!("built {what}"), |why| format!("not built: {what}: {why}")));
    }
    if !are_built {
        say("Correct those rows, with --verify --repair if the source is right, and run this command again.");
    }
    Ok(are_built)
}

/// Waits until the nodes agree that the build has ended. Returns the reason if it has failed.
async fn await_build(target: &Side, what: &str) -> Result<Option<String>, Error> {
    let mut reported_at = Instant::now();
    loop {
        let mut states = Vec::from_iter(survey::builds(target).await?.into_iter().map(|mut of| of.remove(what)));
        states.dedup();
        match &states[..] {
            [Some(Build::Done)] => return Ok(None),
            [Some(Build::Failed(why))] => return Ok(Some(why.clone())),
            [None] => return Ok(Some("it was dropped meanwhile".to_owned())),
            _ => {}
        }
        if reported_at.elapsed() >= REPORT_PERIOD {
            reported_at = Instant::now();
            log(&format!("waiting for the build of {what}; accord.view_builds shows its progress"));
        }
        sleep(POLL_PERIOD).await;
    }
}
