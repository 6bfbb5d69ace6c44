module drivers

go 1.27

require (
	accordd v0.0.0
	github.com/apache/cassandra-gocql-driver/v2 v2.2.0
	github.com/gocql/gocql v1.7.0
)

replace accordd => ../../../helpers/go

require (
	github.com/golang/snappy v1.0.0 // indirect
	github.com/hailocab/go-hostpool v0.0.0-20160125115350-e80d13ce29ed // indirect
	github.com/rogpeppe/go-internal v1.12.0 // indirect
	gopkg.in/inf.v0 v0.9.1 // indirect
)
