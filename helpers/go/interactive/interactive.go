// Package interactive runs accordd's interactive transactions and snapshots with gocql.
package interactive

import (
	"context"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/gocql/gocql"

	"accordd/internal/retry"
)

const (
	stateKey = "accord.transaction"
	attempts = 32
)

// ErrUnknownOutcome means that the transaction may have committed. After any other error it has not.
var ErrUnknownOutcome = retry.ErrUnknownOutcome

const spaceOrComment = `\s|(--|//)[^\r\n]*[\r\n]|/\*([^*]|\*+[^*/])*\*+/`

var ending = regexp.MustCompile(`(?i)^(` + spaceOrComment + `)*(COMMIT|ROLLBACK)\b`)

// Txn is one attempt. Only the statements that go through it belong to the transaction. After one has failed, it cannot
// commit.
type Txn struct {
	ctx     context.Context
	session *gocql.Session
	options []func(*gocql.Query)
	attempt int
	mutex   sync.Mutex
	state   []byte
	failure error

	hasSentCommit bool
}

// Run calls body and commits, unless body returns an error. It starts again after a conflict or a transient failure.
// The options are applied to each query, for example to set a policy for speculative execution.
func Run(ctx context.Context, session *gocql.Session, body func(*Txn) error, options ...func(*gocql.Query)) error {
	for attempt := 1; ; attempt++ {
		txn := &Txn{ctx: ctx, session: session, options: options, attempt: attempt}
		bodyErr := txn.Exec("START TRANSACTION")
		if bodyErr == nil {
			bodyErr = body(txn)
		}
		err := txn.finish(bodyErr == nil)
		if err == nil {
			return bodyErr
		}
		// COMMIT waits for the end of a transient failure by itself.
		repeats := IsConflict(err) || !txn.hasSentCommit && retry.IsTransient(err)
		if attempt == attempts || !repeats || !retry.BackOff(ctx, attempt) {
			return err
		}
	}
}

// ReadOnly calls body once on one snapshot. Its statements may scan.
func ReadOnly(ctx context.Context, session *gocql.Session, body func(*Txn) error, options ...func(*gocql.Query)) error {
	txn := &Txn{ctx: ctx, session: session, options: options, attempt: 1}
	if err := txn.Exec("START TRANSACTION READ ONLY"); err != nil {
		return err
	}
	commit := txn.query("COMMIT")
	// The reads are right in any case, and the snapshot expires by itself.
	defer func() { _ = commit.Exec() }()
	return body(txn)
}

// Query runs a statement and returns all its rows, with nil for null. It refuses COMMIT and ROLLBACK.
func (t *Txn) Query(statement string, values ...any) ([]map[string]any, error) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if t.failure != nil {
		return nil, t.failure
	}
	if ending.MatchString(statement) {
		t.failure = errors.New("the body cannot end its transaction; return nil to commit, or an error to roll back")
		return nil, t.failure
	}
	iter := t.query(statement, values...).Iter()
	state := iter.GetCustomPayload()[stateKey]
	rows, err := ReadRows(iter)
	if err == nil && len(state) == 0 {
		err = errors.New("the response has no state; a proxy may drop payloads")
	}
	if err != nil {
		t.failure = err
		return nil, err
	}
	t.state = state
	return rows, nil
}

// Exec runs a statement that returns no rows.
func (t *Txn) Exec(statement string, values ...any) error {
	_, err := t.Query(statement, values...)
	return err
}

func (t *Txn) query(statement string, values ...any) *gocql.Query {
	query := t.session.Query(statement, values...).WithContext(t.ctx)
	for _, option := range t.options {
		option(query)
	}
	// The nodes let a transaction go first that has lost several times.
	payload := map[string][]byte{stateKey: t.state, "accord.attempt": []byte(strconv.Itoa(t.attempt))}
	// The columns of a statement with IF depend on its outcome, so only the response can name them.
	return query.NoSkipMetadata().CustomPayload(payload)
}

// finish returns nil if the result of the body stands.
func (t *Txn) finish(commits bool) error {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	failure := t.failure
	t.failure = errors.New("the transaction has ended")
	if failure != nil && (commits || t.state == nil || mayRunAgain(failure)) {
		return failure
	}
	if commits {
		t.hasSentCommit = true
		return retry.SendWrite(t.query("COMMIT"), "COMMIT", (*gocql.Iter).Close)
	}
	// The body's error may come from rows that never existed together. A conflict then replaces it.
	return t.query("ROLLBACK").CustomPayload(map[string][]byte{stateKey: t.state, "accord.check_reads": {1}}).Exec()
}

// IsConflict reports whether another transaction has changed what this one had read.
func IsConflict(err error) bool {
	return retry.IsConflict(err)
}

// IsSnapshotLost reports whether a snapshot cannot go on, so that its reads must start again.
func IsSnapshotLost(err error) bool {
	return strings.HasPrefix(retry.Reason(err), "snapshot lost:")
}

func mayRunAgain(err error) bool {
	return IsConflict(err) || retry.IsTransient(err)
}
