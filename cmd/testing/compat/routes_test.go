package compat

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"

	_ "muster/proto/muster/v1/musterv1grpc"
)

// pages are the routes of HTTP that are no methods of the API.
var pages = []string{"GET /", "GET /healthz", "GET /readyz", "GET /metrics", "POST /login", "POST /logout"}

// wellFormed are fields with which each request passes the check of its form, and so reaches its
// method. A request gets those that it has.
var wellFormed = []string{
	`"meta": {"id": "AAAAAAAAAAAAAAAAAAAAAA=="}`, `"nonce": "AAAAAAAAAAAAAAAAAAAAAA=="`, `"executionId": "absent"`, `"key": "absent"`,
	`"world": "absent"`, `"worlds": ["absent"]`, `"host": "absent"`, `"signal": 1`, `"operation": 1`, `"role": "ROLE_WORKER"`,
	`"proc": {"world": "absent", "role": "ROLE_WORKER", "incarnation": 1}`, `"spec": {"world": "new", "shape": {"dims": [1]}}`,
	`"changes": [{"name": "absent"}]`, `"mode": 1`, `"job": "absent"`, `"role": "absent"`, `"team": "absent"`, `"retry": {}`,
	`"spec": {"job": "new", "roles": [{"name": "a", "world": {"shape": {}, "exec": {"program": "true"}}}]}`,
	`"world": {"spec": {"world": "new", "shape": {"dims": [1]}, "exec": {"program": "true"}}}`,
}

// observeRoutes calls each route of an open cluster. A refusal also shows that a route is served.
func observeRoutes(t *testing.T, p product, released []string) surface {
	found, c := surface{}, startCluster(t, p, 1, "--insecure")
	c.await("health --ready", c.addresses[0])
	conn, err := grpc.NewClient(c.addresses[0], grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	require.NoError(t, err)
	defer conn.Close()

	serves := func(route string) bool {
		verb, path, _ := strings.Cut(route, " ")
		if verb == "gRPC" {
			return servesMethod(t, conn, path)
		}
		code, text := request(t, verb, "http://"+c.addresses[0]+path, protojson.Format(requestOf(path)))
		if verb == http.MethodGet {
			return code == http.StatusOK
		}
		noRoute := code == http.StatusNotFound && !strings.Contains(text, `"not_found"`) // else the refusal of a call
		return !noRoute && code != http.StatusMethodNotAllowed && code != http.StatusNotImplemented
	}
	for _, route := range []string{"gRPC /muster.v1.SystemService/MadeUp", "POST /muster.v1.SystemService/MadeUp", "GET /made-up"} {
		require.False(t, serves(route), "the guard takes %s for a route that exists", route)
	}
	routes := slices.Concat(released, pages)
	for _, method := range linkedMethods() {
		routes = append(routes, "gRPC "+method, "POST "+method)
	}
	slices.Sort(routes)
	for _, route := range slices.Compact(routes) {
		if serves(route) {
			found[route] = true
		}
	}
	addPagesOfAdministrators(found, startCluster(t, p, 1, ""))
	return found
}

// addPagesOfAdministrators adds the routes that only a secured cluster serves.
func addPagesOfAdministrators(found surface, c *site) {
	token := strings.TrimSpace(c.must("access add admin --role operator --lasting"))
	for _, page := range []string{"pprof/profile?seconds=1", "pprof/heap", "pprof/allocs", "pprof/goroutine", "pprof/mutex", "log"} {
		if code, _ := requestAs(c.t, token, http.MethodGet, "https://"+c.addresses[0]+"/debug/"+page, ""); code == http.StatusOK {
			found.add("GET /debug/%s", page)
		}
	}
}

// linkedMethods returns the paths of the methods of all services that this test imports.
func linkedMethods() (paths []string) {
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				paths = append(paths, "/"+string(service.FullName())+"/"+string(service.Methods().Get(j).Name()))
			}
		}
		return true
	})
	return paths
}

// servesMethod calls a method as a stream, which on the wire fits each kind of method.
func servesMethod(t *testing.T, conn *grpc.ClientConn, path string) bool {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, path, grpc.WaitForReady(true))
	require.NoError(t, err)
	_ = stream.SendMsg(requestOf(path)) // RecvMsg returns the error
	_ = stream.CloseSend()
	return status.Code(stream.RecvMsg(&emptypb.Empty{})) != codes.Unimplemented
}

// requestOf returns a request for the method of a path; an empty one if there is no such method.
func requestOf(path string) proto.Message {
	descriptor, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(path[1:], "/", ".")))
	method, ok := descriptor.(protoreflect.MethodDescriptor)
	if !ok {
		return &emptypb.Empty{}
	}
	q := dynamicpb.NewMessage(method.Input())
	for _, field := range wellFormed {
		if part := dynamicpb.NewMessage(method.Input()); protojson.Unmarshal([]byte("{"+field+"}"), part) == nil {
			proto.Merge(q, part)
		}
	}
	return q
}

// request calls a server of the test, whose certificate has no public authority.
func request(t *testing.T, method, url, body string) (code int, text string) {
	return requestAs(t, "", method, url, body)
}

// requestAs sends a request with a token, unless that is empty.
func requestAs(t *testing.T, token, method, url, body string) (code int, text string) {
	q, err := http.NewRequest(method, url, strings.NewReader(body))
	require.NoError(t, err)
	q.Header.Set("Content-Type", "application/json")
	if token != "" {
		q.Header.Set("Authorization", "Bearer "+token)
	}
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	answer, err := (&http.Client{Transport: transport, Timeout: patience}).Do(q)
	require.NoError(t, err)
	defer answer.Body.Close()
	content, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return answer.StatusCode, string(content)
}
