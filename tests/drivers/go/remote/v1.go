//go:build !v2

package main

import "github.com/gocql/gocql"

type speculation = gocql.SimpleSpeculativeExecution

var newCluster = gocql.NewCluster
