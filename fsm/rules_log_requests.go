package fsm

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Requests: a retry gets the first answer, and is not applied again.
//
// A client that gets no answer sends its request again, with the same id. So the state remembers
// its answers for a while (store_requests.go). Beside the id, a request has the field issued: the
// greatest number of the state that the client had seen when it first sent the request.
//
// The rule of a request runs inside the function once. The first case that applies decides:
//
//	the request                                  answer                   remembered
//	is too large (checkRequestSize)                  INVALID                  no
//	has a known id, the same body and caller     the first answer         already
//	has a known id otherwise                     REQUEST_ID_REUSED        no
//	was issued before the last dropped record    REQUEST_TOO_OLD          no
//	revokes, and exceeds its team's share        the answer of its rule   no
//	exceeds its team's share of the table        FULL                     no
//	any other                                    the answer of its rule   yes, unless DROPPED
//
// A request that is too old may have been applied and forgotten. If the client knows that it was
// not applied, it can send the request again with the number in the refusal. A request whose issued
// is 0 counts as first sent when it first arrives. Its retries are recognised only while its record
// is in the table.
//
// Rights are checked before all this, so a refusal for lack of rights is not remembered. Joins are
// identified by their nonces, and need a record only if their issued is 0 (withIssuedNumber).
//
// The file ends with the functions that build refusals and limit stored texts.
//
// Scripts: requests.txt, requests_rights.txt and upgrade_retries.txt.

// once calls apply unless the id of the request is known. A known id gets the same answer again,
// also if that was a refusal. Every call draws a number.
func (s *State) once(meta *musterv1.RequestMeta, body proto.Message, apply func() *musterv1.Outcome) *musterv1.Outcome {
	number := s.draw()
	if out := checkRequestSize(meta.GetId(), proto.Size(body)); out != nil {
		return out
	}
	sum := requestSum(s.entry.rights, body)
	if answered := s.requests.byID[string(meta.GetId())]; answered != nil {
		return s.answerKnownRequest(answered, sum)
	}
	if out := s.refuseOldRequest(meta); out != nil {
		return out
	}
	if overShare := s.checkRequestShare(); overShare != nil {
		if _, revokes := body.(*musterv1.RevokeRequest); revokes {
			return apply() // a team must be able to stop the thief who has used up its share
		}
		return overShare
	}
	outcome := s.withoutEarlyDetail(apply())
	asksForRetry := outcome.GetRefusal().GetReason() == musterv1.Reason_REASON_DROPPED
	if !asksForRetry {
		s.rememberRequest(meta.GetId(), sum, outcome, number)
	}
	return outcome
}

// requestSum identifies a request and its caller. So another caller that sends the same request
// does not get the answer.
func requestSum(r Rights, request proto.Message) []byte {
	return append(bodySum(request), r.owner()...)
}

// bodySum returns a checksum of the type and the fields of a request, except for its field meta. It
// distinguishes requests with the same id.
func bodySum(request proto.Message) []byte {
	body := proto.Clone(request)
	descriptor := body.ProtoReflect().Descriptor()
	if meta := descriptor.Fields().ByName("meta"); meta != nil {
		body.ProtoReflect().Clear(meta)
	}
	sum := sha256.Sum256(append([]byte(descriptor.FullName()+"\x00"), encoded(body)...))
	return sum[:16]
}

// encoded returns the deterministic encoding of m.
func encoded(m proto.Message) []byte {
	b, err := deterministic.Marshal(m)
	if err != nil {
		panic(err) // invalid UTF-8, which the checks of requests refuse
	}
	return b
}

// answerKnownRequest returns the remembered answer, or a refusal if the id was used for another
// request. sum is the checksum of the present request.
func (s *State) answerKnownRequest(answered *musterv1.RequestRecord, sum []byte) *musterv1.Outcome {
	if !bytes.Equal(answered.Body, sum) {
		return refuseField(musterv1.Reason_REASON_REQUEST_ID_REUSED, "meta.id",
			"the request id was used before for another request: draw a new one")
	}
	out := &musterv1.Outcome{}
	if err := proto.Unmarshal(answered.Outcome, out); err != nil {
		panic(err) // rememberRequest has encoded it
	}
	return out
}

// refuseOldRequest refuses a request whose record may have been dropped. It returns nil for other
// requests.
func (s *State) refuseOldRequest(meta *musterv1.RequestMeta) *musterv1.Outcome {
	if issued := meta.GetIssued(); issued == 0 || issued >= s.core.LastRequestDropped {
		return nil
	}
	return s.refuseNumber(musterv1.Reason_REASON_REQUEST_TOO_OLD,
		"the request was first sent before the oldest one still remembered: it may have been applied already; "+
			"if you know it was not, send it again with issued = %d", s.core.Number)
}

// isRetry reports whether the table has the answer to this very request of this caller. Authorize
// admits such a retry even if the caller has lost the right to the request.
func (s *State) isRetry(r Rights, request proto.Message) bool {
	q, hasID := request.(interface{ GetMeta() *musterv1.RequestMeta })
	switch {
	case !hasID:
		return false
	case r.isKind(musterv1.Caller_KIND_INVITATION):
		return false // an invitation has the name of its identity, so the name does not prove the caller
	case r.owner() == "" && !r.IsAdmin():
		return false // no pass has a name, so the checksum does not distinguish passes
	}
	answered := s.requests.byID[string(q.GetMeta().GetId())]
	return answered != nil && bytes.Equal(answered.Body, requestSum(r, request))
}

// withIssuedNumber returns j, or a copy with Issued set if that is 0. The copy gets the number of
// the command in which its nonce first arrived. number is that of the present command.
func (s *State) withIssuedNumber(j *musterv1.JoinRequest, number uint64) *musterv1.JoinRequest {
	if j.Issued != 0 {
		return j
	}
	j = proto.CloneOf(j)
	if first := s.requests.byID[string(j.Nonce)]; first != nil {
		j.Issued = first.Number
		return j
	}
	j.Issued = number
	s.rememberRequest(j.Nonce, nil, &musterv1.Outcome{}, number)
	return j
}

// Refusals and stored texts. The table and the digest contain refusals, so their wording is part of
// the rules.

// refuse returns an outcome that refuses a command.
func refuse(reason musterv1.Reason, format string, args ...any) *musterv1.Outcome {
	return refuseField(reason, "", format, args...)
}

// refuseField is refuse for a mistake in one field of the request.
func refuseField(reason musterv1.Reason, field, format string, args ...any) *musterv1.Outcome {
	return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: &musterv1.Refusal{
		Reason: reason, Field: field, Message: clip(fmt.Sprintf(format, args...)),
	}}}
}

// refuseNumber is refuse for a caller that may send its request again with the state's present
// number. The refusal contains that number.
func (s *State) refuseNumber(reason musterv1.Reason, format string, args ...any) *musterv1.Outcome {
	out := refuse(reason, format, args...)
	out.GetRefusal().Number = s.core.Number
	return out
}

// clip truncates a text to the length that the state stores.
func clip(text string) string { return clipTo(text, maxText) }

// clipTo truncates a text to at most maxBytes, including an ellipsis. It cuts between two runes.
func clipTo(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	cut := maxBytes - len("…")
	for cut > 0 && !utf8.RuneStart(text[cut]) {
		cut--
	}
	return text[:cut] + "…"
}

// clipLines is clipTo for the last lines of a program. It keeps their end, which shows what went
// wrong.
func clipLines(lines string, maxBytes int) string {
	if len(lines) <= maxBytes {
		return lines
	}
	cut := len(lines) - maxBytes + len("…")
	for cut < len(lines) && !utf8.RuneStart(lines[cut]) {
		cut++
	}
	return "…" + lines[cut:]
}
