//go:build v2

package main

import gocql "github.com/apache/cassandra-gocql-driver/v2"

type speculation = gocql.SimpleSpeculativeExecution

var newCluster = gocql.NewCluster
