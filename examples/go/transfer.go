// Transfer moves money between two accounts exactly once. Usage: go run . [HOST:PORT]
//
// After a timeout or a broken connection, the transaction may already have committed. Retrying is
// safe here because every attempt carries the same request id: accordd applies the first attempt
// and returns its result to the others.
package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/gocql/gocql"
)

// gocql prepares a statement that starts with BEGIN only if its last word is "batch". Without the
// final comment, gocql would send the text and drop the bound values.
const transfer = `BEGIN TRANSACTION
  LET payer = (SELECT balance FROM example.accounts WHERE id = ?);
  LET payee = (SELECT balance FROM example.accounts WHERE id = ?);
  IF payer.balance >= ? AND payee.balance IS NOT NULL THEN
    UPDATE example.accounts SET balance -= ? WHERE id = ?;
    UPDATE example.accounts SET balance += ? WHERE id = ?;
  END IF
COMMIT TRANSACTION -- batch
`

// All attempts must end within 10 minutes, after which the request id expires.
const attempts = 5

func executeOnce(query *gocql.Query, requestID gocql.UUID) error {
	query.CustomPayload(map[string][]byte{"accord.request_id": requestID.Bytes()})
	for attempt := 1; ; attempt++ {
		err := query.Exec()
		// Error codes from ErrCodeSyntax up mean that the statement itself is wrong.
		var rejected gocql.RequestError
		permanent := errors.As(err, &rejected) && rejected.Code() >= gocql.ErrCodeSyntax
		if err == nil || permanent || attempt == attempts {
			return err
		}
		time.Sleep(time.Duration(attempt) * time.Second)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	contact := "127.0.0.1:9042"
	if len(os.Args) > 1 {
		contact = os.Args[1]
	}
	cluster := gocql.NewCluster(contact)
	cluster.Timeout = 15 * time.Second
	session, err := cluster.CreateSession()
	check(err)
	defer session.Close()

	// IF NOT EXISTS makes the setup statements safe to resend.
	check(session.Query(`CREATE KEYSPACE IF NOT EXISTS example
		WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}`).Exec())
	check(session.Query("CREATE TABLE IF NOT EXISTS example.accounts (id uuid PRIMARY KEY, balance bigint)").Exec())
	payer, payee, amount := gocql.MustRandomUUID(), gocql.MustRandomUUID(), 10
	for _, account := range []gocql.UUID{payer, payee} {
		check(session.Query("INSERT INTO example.accounts (id, balance) VALUES (?, 100) IF NOT EXISTS", account).Exec())
	}

	query := session.Query(transfer, payer, payee, amount, amount, payer, amount, payee)
	requestID := gocql.MustRandomUUID()
	check(executeOnce(query, requestID))
	check(executeOnce(query, requestID)) // A duplicate changes nothing.

	for _, account := range []gocql.UUID{payer, payee} {
		var balance int64
		check(session.Query("SELECT balance FROM example.accounts WHERE id = ?", account).Scan(&balance))
		fmt.Println("balance:", balance)
	}
}
