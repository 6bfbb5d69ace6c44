// Package interactive runs accordd's interactive transactions with gocql. Copy it into your application.
package interactive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/gocql/gocql"
)

const (
	stateKey = "accord.transaction"
	attempts = 32
	// It must stay well below the nodes' outcome_retention, after which a COMMIT would execute again.
	commitRetryTime = 30 * time.Second
)

// ErrUnknownOutcome means that the transaction may have committed. After any other error it has not.
var ErrUnknownOutcome = errors.New("the transaction may have committed")

var ending = regexp.MustCompile(`(?i)^\s*(COMMIT|ROLLBACK)\b`)

// Txn is one attempt. Only the statements that go through it belong to the transaction. After one has failed, it cannot
// commit.
type Txn struct {
	ctx     context.Context
	session *gocql.Session
	mutex   sync.Mutex
	state   []byte
	failure error
}

// Run calls body and commits, unless body returns an error. It starts again after a conflict or a transient failure.
func Run(ctx context.Context, session *gocql.Session, body func(*Txn) error) error {
	for attempt := 1; ; attempt++ {
		txn := &Txn{ctx: ctx, session: session}
		bodyErr := txn.Exec("START TRANSACTION")
		if bodyErr == nil {
			bodyErr = body(txn)
		}
		err := txn.finish(bodyErr == nil)
		if err == nil {
			return bodyErr
		}
		if attempt == attempts || ctx.Err() != nil || !mayRunAgain(err) {
			return err
		}
		backOff(attempt)
	}
}

// Query runs a statement and returns all its rows. It refuses COMMIT and ROLLBACK.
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
	rows, err := iter.SliceMap()
	if state != nil {
		t.state = state
	} else if err == nil && len(iter.Columns()) == 0 {
		// Only a read of a system table may return no state.
		err = errors.New("the statement did not become a part of the transaction")
	}
	t.failure = err
	return rows, err
}

// Exec runs a statement that returns no rows.
func (t *Txn) Exec(statement string, values ...any) error {
	_, err := t.Query(statement, values...)
	return err
}

func (t *Txn) query(statement string, values ...any) *gocql.Query {
	return t.session.Query(statement, values...).WithContext(t.ctx).CustomPayload(map[string][]byte{stateKey: t.state})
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
		return t.commit()
	}
	// The body's error may come from rows that never existed together. A conflict then replaces it.
	return t.query("ROLLBACK").CustomPayload(map[string][]byte{stateKey: t.state, "accord.check_reads": {1}}).Exec()
}

func (t *Txn) commit() error {
	deadline := time.Now().Add(commitRetryTime)
	for sent := 1; ; sent++ {
		// A retry by the driver would hide that an earlier COMMIT may have been applied.
		err := t.query("COMMIT").RetryPolicy(nil).Idempotent(false).Exec()
		isRefused := code(err) >= gocql.ErrCodeSyntax || code(err) == gocql.ErrCodeFunctionFailure
		// Of the refusals, only a conflict also holds for an earlier COMMIT.
		if err == nil || IsConflict(err) || isRefused && sent == 1 {
			return err
		}
		backOff(sent)
		if isRefused || t.ctx.Err() != nil || time.Now().After(deadline) {
			// The cause is not wrapped, because it would look like a reason to run again.
			return fmt.Errorf("%w: %v", ErrUnknownOutcome, err)
		}
	}
}

// IsConflict reports whether another transaction has changed what this one had read.
func IsConflict(err error) bool {
	var response gocql.RequestError
	return errors.As(err, &response) && response.Code() == gocql.ErrCodeInvalid &&
		strings.HasPrefix(response.Message(), "transaction conflict:")
}

func mayRunAgain(err error) bool {
	switch code(err) {
	case gocql.ErrCodeUnavailable, gocql.ErrCodeOverloaded, gocql.ErrCodeBootstrapping, gocql.ErrCodeReadTimeout:
		return true
	}
	var network net.Error
	return IsConflict(err) || errors.As(err, &network) || errors.Is(err, io.EOF) || errors.Is(err, gocql.ErrNoConnections) ||
		errors.Is(err, gocql.ErrConnectionClosed) || errors.Is(err, gocql.ErrTimeoutNoResponse)
}

// code returns -1 unless a node has sent the error.
func code(err error) int {
	var response gocql.RequestError
	if errors.As(err, &response) {
		return response.Code()
	}
	return -1
}

func backOff(failures int) {
	time.Sleep(time.Duration(rand.Int63n(int64(time.Millisecond) << min(failures, 10))))
}
