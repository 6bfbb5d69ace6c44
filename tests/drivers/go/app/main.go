// App uses each part of the installed Go module. It is started by packages.py with HOST, PORT and an account's id.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"

	"github.com/gocql/gocql"

	"accordd"
	"accordd/interactive"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	get := "SELECT balance FROM bank.accounts WHERE id = " + os.Args[3]
	put := "UPDATE bank.accounts SET balance = ? WHERE id = " + os.Args[3]
	fmt.Println("version:", accordd.Version)
	ctx := context.Background()
	session, err := gocql.NewCluster(os.Args[1] + ":" + os.Args[2]).CreateSession()
	check(err)
	defer session.Close()

	feed := accordd.NewFeed(session, "bank.accounts", "now")
	event, err := feed.Next(ctx)
	check(err)
	id := gocql.MustRandomUUID()
	for range 2 {
		rows, err := accordd.ExecOnce(session.Query(put+" IF balance = null", 10), id)
		check(err)
		fmt.Println("applied:", rows[0]["[applied]"])
	}
	check(interactive.ReadOnly(ctx, session, func(snapshot *interactive.Txn) error {
		check(interactive.Run(ctx, session, func(txn *interactive.Txn) error {
			rows, err := txn.Query(get)
			if err != nil {
				return err
			}
			return txn.Exec(put, rows[0]["balance"].(int)+1)
		}))
		rows, err := snapshot.Query(get)
		check(err)
		fmt.Println("snapshot:", rows[0]["balance"])
		return nil
	}))
	for !bytes.Contains(event.JSON, []byte(`"balance":11`)) {
		event, err = feed.Next(ctx)
		check(err)
	}
	fmt.Println("feed: 11")
}
