// Package accordd sends writes with request ids and follows the feed of accordd, with gocql.
// Interactive transactions and snapshots are in [accordd/interactive].
package accordd

import (
	"strings"

	"accordd/internal/retry"
)

// Version is the release of accordd that this module belongs to.
const Version = "0.7.0"

// ErrUnknownOutcome means that a write may have been applied. The package interactive has the same value.
var ErrUnknownOutcome = retry.ErrUnknownOutcome

// IsDuplicate reports whether another row has the value in a unique index. Nothing was written.
func IsDuplicate(err error) bool {
	return strings.HasPrefix(retry.Reason(err), "duplicate value in unique index")
}

// IsFailedCheck reports whether the CHECK of a column has refused the write. Nothing was written.
func IsFailedCheck(err error) bool {
	reason := retry.Reason(err)
	return strings.HasPrefix(reason, "column ") && strings.Contains(reason, ", because of CHECK ")
}
