//go:build !v2

package drivers

import "github.com/gocql/gocql"

type session = gocql.Session
type requestError = gocql.RequestError
type simpleRetryPolicy = gocql.SimpleRetryPolicy

func newSession(host string, port int, tokenAware bool) (*session, error) {
	cluster := gocql.NewCluster(host)
	cluster.Port = port
	cluster.Keyspace = "shop"
	if tokenAware {
		cluster.PoolConfig.HostSelectionPolicy = gocql.TokenAwareHostPolicy(gocql.RoundRobinHostPolicy())
	}
	return cluster.CreateSession()
}

func newAppSession(host string, port int, password, caFile string) (*session, error) {
	cluster := gocql.NewCluster(host)
	cluster.Port = port
	cluster.Keyspace = "shop"
	cluster.Authenticator = gocql.PasswordAuthenticator{Username: "app", Password: password}
	if caFile != "" {
		cluster.SslOpts = &gocql.SslOptions{CaPath: caFile, EnableHostVerification: true}
	}
	return cluster.CreateSession()
}
