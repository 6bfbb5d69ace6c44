// Package retry sends a request again, and keeps track of whether it may have been applied.
package retry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"github.com/gocql/gocql"
)

// Time must stay well below the nodes' outcome_retention, after which a write would execute again.
const Time = 30 * time.Second

// ErrUnknownOutcome means that a write may have been applied.
var ErrUnknownOutcome = errors.New("the transaction may have committed")

// code returns the protocol's error code, or -1 unless a node has sent the error.
func code(err error) int {
	if response, ok := errors.AsType[gocql.RequestError](err); ok {
		return response.Code()
	}
	return -1
}

// Reason returns the node's message if it has refused a request as invalid.
func Reason(err error) string {
	if response, ok := errors.AsType[gocql.RequestError](err); ok && response.Code() == gocql.ErrCodeInvalid {
		return response.Message()
	}
	return ""
}

// IsConflict reports whether another transaction has changed what this one had read.
func IsConflict(err error) bool {
	return strings.HasPrefix(Reason(err), "transaction conflict:")
}

// isDeclined reports whether the request was not applied, but may succeed later or on another node.
func isDeclined(err error) bool {
	switch code(err) {
	case gocql.ErrCodeUnavailable, gocql.ErrCodeOverloaded, gocql.ErrCodeBootstrapping:
		return true
	}
	return errors.Is(err, gocql.ErrNoConnections) || errors.Is(err, gocql.ErrNoStreams)
}

// isRefused reports whether a node has rejected the statement, or the driver could not encode its values.
func isRefused(err error) bool {
	_, isUnencodable := errors.AsType[gocql.MarshalError](err)
	// gocql has no type for a wrong number of values.
	isWrongCount := strings.HasPrefix(err.Error(), "gocql: expected ")
	return code(err) >= gocql.ErrCodeSyntax || code(err) == gocql.ErrCodeFunctionFailure || isUnencodable || isWrongCount
}

// IsTransient reports whether the same request may succeed later or on another node.
func IsTransient(err error) bool {
	_, isOfNetwork := errors.AsType[net.Error](err)
	return isDeclined(err) || code(err) == gocql.ErrCodeReadTimeout || isOfNetwork ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, gocql.ErrConnectionClosed) || errors.Is(err, gocql.ErrTimeoutNoResponse)
}

// BackOff pauses for up to about a second. It returns false if ctx has ended.
func BackOff(ctx context.Context, failures int) bool {
	select {
	case <-ctx.Done():
	case <-time.After(rand.N(time.Millisecond << min(failures, 10))):
	}
	return ctx.Err() == nil
}

// Failover is the retry policy of one request that is safe to repeat. It tries each node that the driver offers.
// The session's policy would hide that a node may have applied the request.
type Failover struct{ mayBeApplied bool }

// Attempt implements [gocql.RetryPolicy].
func (*Failover) Attempt(gocql.RetryableQuery) bool { return true }

// GetRetryType implements [gocql.RetryPolicy].
func (f *Failover) GetRetryType(err error) gocql.RetryType {
	if f.note(err) {
		return gocql.RetryNextHost
	}
	return gocql.Rethrow
}

// note records an attempt's error, and reports whether another attempt may succeed.
func (f *Failover) note(err error) bool {
	if isRefused(err) {
		return false
	}
	f.mayBeApplied = f.mayBeApplied || !isDeclined(err)
	return IsTransient(err) || code(err) >= 0
}

// SendWrite sends a write whose payload has an id, until its outcome is known or the time is up. It changes the query.
// The function read closes each response, and returns its error.
func SendWrite(write *gocql.Query, name string, read func(*gocql.Iter) error) error {
	if err := write.Context().Err(); err != nil {
		return err
	}
	resends, cancel := context.WithTimeout(write.Context(), Time)
	defer cancel()
	policy := &Failover{}
	// The driver would not report the errors of a speculative execution.
	write.RetryPolicy(policy).Idempotent(false)
	for failures := 1; ; failures++ {
		err := read(write.Iter())
		// Of the refusals, only a conflict is stored under the id, and so also holds for the earlier attempts.
		if err == nil || IsConflict(err) {
			return err
		}
		if policy.note(err) && BackOff(resends, failures) {
			continue
		}
		if policy.mayBeApplied {
			// The cause is not wrapped, because it could look like proof that nothing was written.
			return fmt.Errorf("%w: %s: %v", ErrUnknownOutcome, name, err)
		}
		return err
	}
}
