// Package interactive runs accordd's interactive transactions and snapshots with gocql.
// This file needs no other of its module, so it also works as a copy.
package interactive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strconv"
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
		if attempt == attempts || ctx.Err() != nil || !mayRunAgain(err) {
			return err
		}
		backOff(attempt)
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

// IsSnapshotLost reports whether a snapshot cannot go on, so that its reads must start again.
func IsSnapshotLost(err error) bool {
	var response gocql.RequestError
	return errors.As(err, &response) && response.Code() == gocql.ErrCodeInvalid &&
		strings.HasPrefix(response.Message(), "snapshot lost:")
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

// ReadRows returns all rows of iter and closes it. Unlike SliceMap, it returns nil for null.
func ReadRows(iter *gocql.Iter) ([]map[string]any, error) {
	layout, err := iter.RowData()
	if err != nil {
		return nil, err
	}
	rows := []map[string]any{}
	values := make([]any, len(layout.Columns))
	for iter.Scan(cellsFor(values)...) {
		row := make(map[string]any, len(values))
		for i, name := range layout.Columns {
			row[name] = values[i]
		}
		rows = append(rows, row)
	}
	return rows, iter.Close()
}

// cell decodes a value into its target.
type cell struct{ target *any }

func cellsFor(values []any) []any {
	cells := make([]any, len(values))
	for i := range values {
		cells[i] = cell{&values[i]}
	}
	return cells
}

func (c cell) UnmarshalCQL(info gocql.TypeInfo, data []byte) (err error) {
	*c.target, err = decode(info, data)
	return err
}

// element decodes a value of a collection.
type element struct{ value any }

func (e *element) UnmarshalCQL(info gocql.TypeInfo, data []byte) (err error) {
	e.value, err = decode(info, data)
	return err
}

// fields decodes a user-defined type.
type fields map[string]any

func (f fields) UnmarshalUDT(name string, info gocql.TypeInfo, data []byte) (err error) {
	f[name], err = decode(info, data)
	return err
}

// decode returns the Go type that gocql would choose, but nil for null at any depth.
func decode(info gocql.TypeInfo, data []byte) (any, error) {
	if data == nil {
		return nil, nil
	}
	pointer, err := info.NewWithError()
	if err != nil {
		return nil, err
	}
	value := reflect.ValueOf(pointer).Elem()
	switch info.Type() {
	case gocql.TypeUDT:
		named := map[string]any{}
		return named, gocql.Unmarshal(info, data, fields(named))
	case gocql.TypeTuple:
		parts := make([]any, len(info.(gocql.TupleTypeInfo).Elems))
		return parts, gocql.Unmarshal(info, data, cellsFor(parts))
	case gocql.TypeList, gocql.TypeSet:
		var elements []element
		if err := gocql.Unmarshal(info, data, &elements); err != nil {
			return nil, err
		}
		kind := value.Type()
		// Only a computed list, such as the ttl() of a collection, can contain null.
		if slices.Contains(elements, element{}) {
			kind = reflect.TypeOf([]any{})
		}
		value = reflect.MakeSlice(kind, len(elements), len(elements))
		for i, item := range elements {
			if item.value != nil {
				value.Index(i).Set(reflect.ValueOf(item.value))
			}
		}
	case gocql.TypeMap:
		var entries map[element]element
		if err := gocql.Unmarshal(info, data, &entries); err != nil {
			return nil, err
		}
		value = reflect.MakeMap(value.Type())
		for key, item := range entries {
			value.SetMapIndex(reflect.ValueOf(key.value), reflect.ValueOf(item.value))
		}
	default:
		err = gocql.Unmarshal(info, data, pointer)
	}
	return value.Interface(), err
}
