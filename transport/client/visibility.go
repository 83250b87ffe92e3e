package client

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/version"
)

// dropWithPool removes the wish for the jobs of other teams from a request unless some rules know
// it, and reports whether it has changed the request. Older rules show no such jobs anyway.
func dropWithPool(request proto.Message, rules uint32) (dropped bool) {
	if since, _ := version.Needed(&musterv1.QueueRequest{WithPool: true}); rules >= since {
		return false
	}
	switch q := request.(type) {
	case *musterv1.ListJobsRequest:
		dropped, q.WithPool = q.WithPool, false
	case *musterv1.QueueRequest:
		dropped, q.WithPool = q.WithPool, false
	case *musterv1.HostsRequest:
		dropped, q.WithPool = q.WithPool, false
	}
	return dropped
}
