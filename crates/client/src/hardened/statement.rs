//! Prepares and runs CQL in the client, against the table definitions that the administrator has signed.

use std::sync::{Arc, Mutex, PoisonError};

use cql_txn::{
    Bound, ColumnSpec, Moment, Outcome, Paging, Projection, Scan, ScanStep, Schema, TxnResult, Value, decode_result,
};
use protocol::{Blob, ClusterVersion};
use tokio::task::JoinSet;

use super::operations::{Live, Source};
use super::partitions::Partitions;
use super::{Hardened, Proof, invalid, refused};
use crate::bind::{Bind, Binds};
use crate::column::{Column, ColumnType};
use crate::error::{Class, Error, ErrorCode};
use crate::payload::Payload;
use crate::request::{Page, RequestOptions};
use crate::response::{Answer, Prepared, Response};
use crate::rows::Rows;
use crate::wire::Reader;

/// The most bytes of one result or page.
const RESULT_MAX: usize = 64 << 20;

/// A statement on hardened tables. It follows changes of their definitions.
#[derive(Debug)]
pub struct HardenedStatement {
    client: Hardened,
    plan: Mutex<Arc<Plan>>,
}

/// A statement that is prepared for one schema.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) text: String,
    pub(super) keyspace: Option<String>,
    schema: Arc<Schema>,
    prepared: cql_txn::Prepared,
    columns: Arc<[Column]>,
}

/// The client runs the statement itself, so it would take effect at once, outside the transaction.
fn check_no_transaction(options: &RequestOptions) -> Result<(), Error> {
    match options.payload.get(crate::TRANSACTION_KEY) {
        Some(_) => Err(Error::misuse("it cannot read or write a hardened table")),
        None => Ok(()),
    }
}

impl HardenedStatement {
    pub(super) fn new(client: Hardened, text: &str, keyspace: Option<&str>) -> Result<Self, Error> {
        let plan = Plan::new(text, keyspace, client.policy().definitions())?;
        Ok(Self { client, plan: Mutex::new(Arc::new(plan)) })
    }

    /// The markers and result columns. The ids are empty.
    pub fn describe(&self) -> Prepared {
        let plan = self.plan.lock().unwrap_or_else(PoisonError::into_inner);
        let (parameters, columns) = (columns_of(plan.prepared.variables()).unwrap_or_default(), plan.columns.clone());
        let partition_key = plan.prepared.partition_key_markers().to_vec();
        Prepared { id: Vec::new(), result_metadata_id: Vec::new(), parameters, partition_key, columns }
    }

    /// Runs the statement. Of the options, only the timeout applies.
    ///
    /// After [`Error::Unverified`], a write may be stored. To repeat it safely, give it a fixed USING TIMESTAMP.
    pub async fn execute(&self, binds: Binds<'_>, options: &RequestOptions, page: Page<'_>) -> Result<Response, Error> {
        check_no_transaction(options)?;
        self.client.check_clock().await;
        let mut plan = match self.plan() {
            Ok(plan) => plan,
            // The table may have been dropped, and created again.
            Err(_) => {
                Box::pin(self.client.refresh()).await;
                self.plan()?
            }
        };
        let source = Source::live(&self.client, options.timeout);
        let partitions = Partitions::live(&self.client, options.timeout, None);
        loop {
            let seed = if plan.prepared.needs_moment() { self.client.inner.random.next()? } else { [0; 16] };
            let outcome = plan.execute(&source, &partitions, binds, page, seed).await;
            let ran = std::mem::replace(&mut plan, self.plan()?);
            // The client may only now have learnt of a TRUNCATE.
            if Arc::ptr_eq(&ran, &plan) || !outcome.as_ref().is_err_and(|error| error.class() == Class::DefiniteNo) {
                return outcome;
            }
        }
    }

    /// Runs a SELECT without markers on a table in public-key mode, and returns its result with a proof of it.
    pub async fn prove(&self, options: &RequestOptions) -> Result<(Response, Proof), Error> {
        check_no_transaction(options)?;
        self.client.refresh().await;
        self.client.check_clock().await;
        let (policy, plan) = (self.client.policy(), self.plan()?);
        Proof::check_provable(&policy, &plan.prepared).map_err(|why| refused(ErrorCode::Invalid, why.to_owned()))?;
        let (mut live, reads) = (Live::new(&self.client, options.timeout), Arc::default());
        live.proofs = Some(Arc::clone(&reads));
        let at = live.at;
        let listings = Mutex::default();
        let partitions = Partitions::live(&self.client, options.timeout, Some(&listings));
        plan.execute(&Source::Live(live), &partitions, Binds::Values(&[]), Page::default(), [0; 16]).await?;
        let reads = std::mem::take(&mut *reads.lock().unwrap_or_else(PoisonError::into_inner));
        let listings = std::mem::take(&mut *listings.lock().unwrap_or_else(PoisonError::into_inner));
        let proof = Proof::new(&policy, &plan, at, reads, listings);
        Ok((proof.verify(&self.client.inner.key.admin).await?, proof))
    }

    fn plan(&self) -> Result<Arc<Plan>, Error> {
        let policy = self.client.policy();
        let mut plan = self.plan.lock().unwrap_or_else(PoisonError::into_inner);
        if plan.schema.version != policy.definitions().version {
            *plan = Arc::new(Plan::new(&plan.text, plan.keyspace.as_deref(), policy.definitions())?);
        }
        Ok(Arc::clone(&plan))
    }
}

fn columns_of(specs: &[ColumnSpec]) -> Result<Vec<Column>, Error> {
    let column = |ColumnSpec { keyspace, table, name, ty }: &ColumnSpec| {
        let mut option = Vec::new();
        ty.put_option(&mut option);
        let kind = ColumnType::decode(&mut Reader::new(&option), 0)?;
        Ok(Column { keyspace: keyspace.clone(), table: table.clone(), name: name.clone(), kind })
    };
    specs.iter().map(column).collect()
}

fn value_of(bind: &Bind) -> Value<'_> {
    match bind {
        Bind::Null => Value::Null,
        Bind::Unset => Value::NotSet,
        Bind::Bytes(bytes) => Value::Bytes(bytes),
    }
}

fn result_of(blob: &Blob) -> Result<TxnResult, Error> {
    decode_result(blob).map_err(invalid)
}

impl Plan {
    pub(super) fn new(text: &str, keyspace: Option<&str>, schema: &Arc<Schema>) -> Result<Self, Error> {
        let prepared =
            cql_txn::parse(text).and_then(|parsed| cql_txn::prepare(&parsed, schema, keyspace)).map_err(invalid)?;
        let columns = columns_of(prepared.result_columns().unwrap_or_default())?.into();
        Ok(Self {
            text: text.to_owned(),
            keyspace: keyspace.map(str::to_owned),
            schema: Arc::clone(schema),
            prepared,
            columns,
        })
    }

    pub(super) fn prepared(&self) -> &cql_txn::Prepared {
        &self.prepared
    }

    fn values<'b>(&self, binds: Binds<'b>) -> Result<Vec<Value<'b>>, Error> {
        match binds {
            Binds::Values(values) => {
                Ok(values.iter().map(|value| value.as_deref().map_or(Value::Null, Value::Bytes)).collect())
            }
            Binds::InOrder(values) => Ok(values.iter().map(value_of).collect()),
            Binds::ByName(values) => {
                let named = |spec: &ColumnSpec| match values.iter().find(|(name, _)| *name == spec.name) {
                    Some((_, bind)) => Ok(value_of(bind)),
                    None => {
                        Err(refused(ErrorCode::Invalid, format!("no value is bound to the marker {:?}", spec.name)))
                    }
                };
                self.prepared.variables().iter().map(named).collect()
            }
        }
    }

    pub(super) async fn execute(
        &self,
        source: &Source,
        partitions: &Partitions<'_>,
        binds: Binds<'_>,
        page: Page<'_>,
        random: [u8; 16],
    ) -> Result<Response, Error> {
        let Self { text, schema, prepared, .. } = self;
        let (values, moment) = (self.values(binds)?, Moment { micros: source.at(), random });
        let paging = Paging { page: cql_txn::Page { size: page.size, state: page.state }, text, bytes_max: RESULT_MAX };
        let scan = prepared.scan(&values, Some(&moment), schema, paging, ClusterVersion::LATEST).map_err(invalid)?;
        let Some(scan) = scan else {
            let bound = prepared.bind_at(&values, Some(&moment), schema, ClusterVersion::LATEST).map_err(invalid)?;
            let result = match bound.immediate_result {
                Some(result) => result,
                None => source.run(bound.body, bound.keys, None).await?,
            };
            let mut result = result_of(&result)?;
            result.warnings.extend(bound.warnings);
            return self.response(projected(bound.projection, result), None);
        };
        Box::pin(self.scan(source, partitions, scan)).await
    }

    async fn scan(&self, source: &Source, partitions: &Partitions<'_>, mut scan: Scan) -> Result<Response, Error> {
        let Self { text, schema, prepared, .. } = self;
        loop {
            match scan.step(prepared, schema).map_err(invalid)? {
                ScanStep::Attempt(bound) => match result_of(&source.run(bound.body, bound.keys, None).await?)? {
                    TxnResult { outcome: Outcome::Rows(rows), mut warnings, .. } => {
                        warnings.extend(scan.take_warnings());
                        let next = scan.state_after_whole(prepared, text, rows.len());
                        let result = TxnResult { warnings, ..Outcome::Rows(rows).into() };
                        return self.response(projected(bound.projection, result), next);
                    }
                    result => scan.attempted(result.outcome).map_err(invalid)?,
                },
                ScanStep::Read(reads) => {
                    for result in read_all(source, reads).await? {
                        scan.read(result_of(&result)?.outcome).map_err(invalid)?;
                    }
                    scan.share_reads(source.has_read_little());
                }
                ScanStep::List(list) => scan.listed(Box::pin(partitions.list(list)).await?).map_err(invalid)?,
                ScanStep::ReadRanges(..) | ScanStep::ListRanges(_) | ScanStep::Take { .. } => {
                    return Err(Error::Unexpected {
                        wanted: "a listing",
                        got: "a range read, which cannot be verified",
                    });
                }
                ScanStep::Done => {
                    let page = scan.finish(prepared, text);
                    let result = TxnResult { warnings: page.warnings, ..Outcome::Rows(page.rows.decode()).into() };
                    return self.response(result, page.next);
                }
            }
            if scan.size() > RESULT_MAX {
                let message = format!("the result has more than {RESULT_MAX} bytes: use LIMIT or smaller pages");
                return Err(refused(ErrorCode::Invalid, message));
            }
        }
    }

    fn response(
        &self,
        TxnResult { outcome, warnings, .. }: TxnResult,
        next: Option<Vec<u8>>,
    ) -> Result<Response, Error> {
        let answer = match outcome {
            Outcome::Void => Answer::Void,
            Outcome::Rows(rows) => {
                // A write with IF may return only its first column, `[applied]`.
                let columns = match rows.first() {
                    Some(row) if row.len() < self.columns.len() => self.columns[..row.len()].into(),
                    _ => Arc::clone(&self.columns),
                };
                Answer::Rows(Rows::of_values(columns, &rows, next))
            }
            Outcome::Rejected(error) => return Err(invalid(error)),
            _ => return Err(Error::Unexpected { wanted: "rows", got: "another result" }),
        };
        Ok(Response { answer, payload: Payload::default(), warnings })
    }
}

/// Runs one round of a scan's reads concurrently, and returns their results in order. The scan limits their number.
async fn read_all(source: &Source, mut reads: Vec<Bound>) -> Result<Vec<Blob>, Error> {
    if reads.len() == 1
        && let Some(bound) = reads.pop()
    {
        return Ok(vec![source.run(bound.body, bound.keys, None).await?]);
    }
    let mut running = JoinSet::new();
    for (index, bound) in reads.into_iter().enumerate() {
        let source = source.clone();
        running.spawn(async move { source.run(bound.body, bound.keys, None).await.map(|result| (index, result)) });
    }
    let mut results = Vec::with_capacity(running.len());
    while let Some(ended) = running.join_next().await {
        results.push(ended.map_err(|error| Error::Unverified { reason: error.to_string() })??);
    }
    results.sort_unstable_by_key(|(index, _)| *index);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}

fn projected(projection: Option<Box<Projection>>, result: TxnResult) -> TxnResult {
    match projection {
        Some(projection) => projection.apply(result),
        None => result,
    }
}
