//! The shell's connection. It uses one node at a time, because `USE` applies to a single connection.

use std::path::PathBuf;
use std::time::Duration;

use client::{
    Answer, Binds, ClientKey, ConnectOptions, Connection, Credentials, Error, Hardened, HardenedOptions,
    HardenedStatement, Page, Payload, Proof, RequestOptions, Response, Session, SessionOptions, TlsOptions, Version,
};
use client_args::Security;
use cql_value::quote_name;

use crate::args::Args;

/// A connection that fails over to another contact point before the next statement.
#[derive(Clone)]
pub(crate) struct Link {
    contacts: Vec<String>,
    options: ConnectOptions,
    tls: Option<TlsOptions>,
    connection: Option<Connection>,
    keyspace: Option<String>,
    /// Set once a node has rejected the credentials. They are not sent again, because nodes rate-limit failed logins.
    refusal: Option<Error>,
    hardened: Option<Hardened>,
    proof_file: Option<PathBuf>,
    /// Whether the shell itself has verified the last response.
    pub(crate) has_verified: bool,
}

impl Link {
    /// Connects to the first reachable contact point and selects the keyspace.
    ///
    /// Returns the last connection error if no node is reachable, or the server's error if `USE` fails.
    pub(crate) async fn open(args: &Args, security: Security, key: Option<ClientKey>) -> Result<Self, Error> {
        let options = ConnectOptions {
            version: if args.protocol == 4 { Version::V4 } else { Version::V5 },
            request_timeout: Duration::from_secs(args.timeout),
            driver_name: "accordd cql".to_owned(),
            credentials: security.credentials,
            ..ConnectOptions::default()
        };
        let hardened = match key {
            Some(key) => {
                let mut options = HardenedOptions::new(options.clone(), security.tls.clone());
                options.verified_only = args.verified_only;
                Some(Hardened::connect(&args.contacts, key, options).await?)
            }
            None => None,
        };
        let mut link = Self {
            contacts: args.contacts.clone(),
            options,
            tls: security.tls,
            connection: None,
            keyspace: args.keyspace.clone(),
            refusal: None,
            hardened,
            proof_file: args.save_proof.clone(),
            has_verified: false,
        };
        // A key is enough for hardened tables, even if the nodes require a login for all else.
        match link.live().await {
            Err(error) if link.hardened.is_none() || link.user().is_some() => Err(error),
            _ => Ok(link),
        }
    }

    /// Reconnects with other credentials, in the same keyspace. A failure leaves the current login in place.
    pub(crate) async fn log_in(&mut self, credentials: Credentials) -> Result<(), Error> {
        let mut link = Self { connection: None, refusal: None, ..self.clone() };
        link.options.credentials = Some(credentials);
        link.live().await?;
        *self = link;
        Ok(())
    }

    pub(crate) fn user(&self) -> Option<&str> {
        self.options.credentials.as_ref().map(|credentials| credentials.user.as_str())
    }

    /// The current keyspace.
    pub(crate) fn keyspace(&self) -> Option<&str> {
        self.keyspace.as_deref()
    }

    /// The address of the connected node.
    pub(crate) fn address(&self) -> &str {
        self.connection.as_ref().map_or("the hardened tables", Connection::address)
    }

    /// Runs a statement. An unsent statement is retried once after reconnecting; a sent one is never retried.
    pub(crate) async fn query(&mut self, text: &str, options: &RequestOptions) -> Result<Response, Error> {
        self.query_page(text, options, Page::default()).await
    }

    /// Like [`Self::query`], for one page of the result.
    pub(crate) async fn query_page(
        &mut self,
        text: &str,
        options: &RequestOptions,
        page: Page<'_>,
    ) -> Result<Response, Error> {
        let hardened = match &self.hardened {
            Some(hardened) => hardened.prepare(text, self.keyspace()).await?,
            None => None,
        };
        self.has_verified = hardened.is_some();
        if let Some(statement) = hardened {
            return self.run_hardened(&statement, options, page).await;
        }
        if let Some(response) = self.use_without_login(text).await {
            return Ok(response);
        }
        let mut outcome = self.live().await?.query_page(text, Binds::Values(&[]), options, page).await;
        if matches!(outcome, Err(Error::NotSent { .. })) {
            outcome = self.live().await?.query_page(text, Binds::Values(&[]), options, page).await;
        }
        if let Ok(Response { answer, .. }) = &mut outcome {
            self.follow_use(text, answer);
        }
        outcome
    }

    /// Runs USE of a keyspace with hardened tables, if the nodes take only the shell's key.
    async fn use_without_login(&mut self, text: &str) -> Option<Response> {
        let hardened = self.hardened.clone().filter(|_| self.user().is_none())?;
        let keyspace = Hardened::keyspace_of_use(text)?;
        self.live().await.err()?;
        let is_known = || hardened.policy().definitions().keyspaces.contains_key(&keyspace);
        if !is_known() {
            hardened.refresh().await;
        }
        if !is_known() {
            return None;
        }
        self.keyspace = Some(keyspace.clone());
        Some(Response { answer: Answer::SetKeyspace(keyspace), payload: Payload::default(), warnings: Vec::new() })
    }

    /// With a key, the keyspace decides which hardened table a name means, so a node's answer must not choose it.
    fn follow_use(&mut self, text: &str, answer: &mut Answer) {
        if self.hardened.is_some() {
            let Some(keyspace) = Hardened::keyspace_of_use(text) else { return };
            *answer = Answer::SetKeyspace(keyspace);
        }
        if let Answer::SetKeyspace(keyspace) = answer {
            self.keyspace = Some(keyspace.clone());
        }
    }

    async fn run_hardened(
        &self,
        statement: &HardenedStatement,
        options: &RequestOptions,
        page: Page<'_>,
    ) -> Result<Response, Error> {
        let Some(file) = self.proof_file.as_ref().filter(|_| !statement.describe().columns.is_empty()) else {
            return statement.execute(Binds::Values(&[]), options, page).await;
        };
        if std::fs::read(file).is_ok_and(|old| !old.is_empty() && Proof::decode(&old).is_err()) {
            return Err(Error::Key { reason: format!("{}: the file exists and is not a proof", file.display()) });
        }
        let (response, proof) = statement.prove(options).await?;
        let failed = |error| Error::Key { reason: format!("{}: cannot save the proof: {error}", file.display()) };
        std::fs::write(file, proof.encode()).map_err(failed)?;
        Ok(response)
    }

    pub(crate) fn hardened(&self) -> Option<&Hardened> {
        self.hardened.as_ref()
    }

    /// Connects to all contact points with the same login and key, for requests in parallel.
    pub(crate) async fn session(&self) -> Result<Session, Error> {
        // One worker of a node serves each connection.
        let options =
            SessionOptions { contacts: self.contacts.clone(), connections_per_node: 4, connect: self.options.clone() };
        match self.hardened.clone() {
            Some(hardened) => Session::connect_with_key(options, self.tls.as_ref(), hardened).await,
            None => Session::connect_with_tls(options, self.tls.as_ref()).await,
        }
    }

    pub(crate) async fn live(&mut self) -> Result<Connection, Error> {
        if let Some(connection) = self.connection.as_ref().filter(|connection| connection.is_live()) {
            return Ok(connection.clone());
        }
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        let mut failure = Error::Options { reason: "at least one contact point is needed".to_owned() };
        for contact in &self.contacts {
            match Connection::connect_with_tls(contact, &self.options, self.tls.as_ref()).await {
                Ok(connection) => {
                    self.use_keyspace(&connection).await?;
                    self.connection = Some(connection.clone());
                    return Ok(connection);
                }
                Err(error @ Error::Auth { .. }) if self.user().is_some() => {
                    self.refusal = Some(error.clone());
                    return Err(error);
                }
                // The answer of a running node says more than the silence of another.
                Err(error) if is_answer(&error) || !is_answer(&failure) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    async fn use_keyspace(&self, connection: &Connection) -> Result<(), Error> {
        let Some(keyspace) = &self.keyspace else { return Ok(()) };
        connection.query(&format!("USE {}", quote_name(keyspace)), &[], &RequestOptions::default()).await?;
        Ok(())
    }
}

/// Whether a node has been reached, and has refused the connection.
fn is_answer(error: &Error) -> bool {
    !matches!(error, Error::Connect { .. } | Error::Options { .. })
}
