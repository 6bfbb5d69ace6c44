package accordd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/gocql/gocql"

	"accordd/interactive"
)

// ErrUnknownOutcome means that a write may have been applied. It is the same value as [interactive.ErrUnknownOutcome].
var ErrUnknownOutcome = interactive.ErrUnknownOutcome

// ExecOnce executes a write under a request id and returns its rows, with nil for null. It repeats the write for up to
// 30 s after a timeout, an overload or a lost node. It replaces the query's custom payload and retry policy.
//
// After any error but [ErrUnknownOutcome], this call has not applied the write. Another call with the same id is safe
// within the nodes' outcome_retention.
func ExecOnce(query *gocql.Query, requestID gocql.UUID) ([]map[string]any, error) {
	if requestID == (gocql.UUID{}) {
		return nil, errors.New("the request id is zero; create one for each operation with gocql.RandomUUID")
	}
	ctx := query.Context()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	// WithContext makes a copy. The columns of a statement with IF depend on its outcome, so the response must name them.
	query = query.WithContext(ctx).NoSkipMetadata()
	query.CustomPayload(map[string][]byte{"accord.request_id": requestID.Bytes()})
	// A retry or a speculative execution by the driver would hide that an earlier attempt may have been applied.
	query.RetryPolicy(skipUnreadyNodes{}).Idempotent(false)
	deadline := time.Now().Add(retryTime)
	for sent := 1; ; sent++ {
		rows, err := interactive.ReadRows(query.Iter())
		if err == nil {
			return rows, nil
		}
		if isRefused(err) && sent == 1 {
			return nil, err
		}
		mayPass := isTransient(err) || code(err) >= 0 && !isRefused(err)
		if !mayPass || !backOff(ctx, sent) || time.Now().After(deadline) {
			// The cause is not wrapped, because it could look like proof that nothing was written.
			return nil, fmt.Errorf("%w: request %v: %v", ErrUnknownOutcome, requestID, err)
		}
	}
}

// isRefused reports whether a node has rejected the statement, or the driver could not encode its values.
func isRefused(err error) bool {
	var encoding gocql.MarshalError
	// gocql has no type for a wrong number of values.
	isWrongCount := strings.HasPrefix(err.Error(), "gocql: expected ")
	return code(err) >= gocql.ErrCodeSyntax || code(err) == gocql.ErrCodeFunctionFailure ||
		errors.As(err, &encoding) || isWrongCount
}

// skipUnreadyNodes is a retry policy that tries the next node only if this one has not started the request.
type skipUnreadyNodes struct{}

func (skipUnreadyNodes) Attempt(gocql.RetryableQuery) bool { return true }

func (skipUnreadyNodes) GetRetryType(err error) gocql.RetryType {
	if code(err) == gocql.ErrCodeBootstrapping {
		return gocql.RetryNextHost
	}
	return gocql.Rethrow
}
