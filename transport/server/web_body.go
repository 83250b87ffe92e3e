package server

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
)

const (
	// envelopeBytes precede each message of a stream: its flags and its length.
	envelopeBytes = 5
	// ignoredHeader is the header of an answer whose request had a field that this server lacks.
	ignoredHeader = "Muster-Ignored"
)

// checkBody checks the body of an HTTP request for a method, since the transcoder would report a
// malformed one as the server's fault. It returns the body to pass on. ignored describes the first
// unknown field: newer clients may send those, so they are no error.
func checkBody(method, contentType string, body []byte) (_ []byte, ignored string, err error) {
	message := body
	switch {
	case strings.Contains(contentType, "connect+"):
		// The transcoder would believe the length.
		if len(body) < envelopeBytes || body[0] != 0 || int(binary.BigEndian.Uint32(body[1:])) != len(body)-envelopeBytes {
			return nil, "", errors.New("a stream takes one message, prefixed with a zero byte and its length in four bytes")
		}
		message = body[envelopeBytes:]
	case contentType == "application/json":
		if body = bytes.TrimPrefix(body, []byte("\uFEFF")); len(bytes.TrimSpace(body)) == 0 {
			body = []byte("{}")
		}
		message = body
	}
	if !strings.HasSuffix(contentType, "json") {
		return body, "", nil
	}
	request, _ := messagesOf(method)
	strict := protojson.Unmarshal(message, request)
	if strict == nil {
		return body, "", nil
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(message, request); err != nil {
		return nil, "", fmt.Errorf("the body is not a valid %s in UTF-8 JSON: %s", request.ProtoReflect().Descriptor().Name(), printable(err))
	}
	return body, printable(strict), nil
}

// printable returns the start of an error of protojson, which quotes the request, in ASCII.
func printable(err error) string {
	text := strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return ' '
		}
		return r
	}, fmt.Sprintf("%.200s", err))
	return strings.TrimSpace(strings.TrimPrefix(text, "proto:"))
}
