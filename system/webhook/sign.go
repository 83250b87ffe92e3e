package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"muster/fsm"
)

// KeyText returns a key in the form that the libraries of Standard Webhooks accept.
func KeyText(key []byte) string { return "whsec_" + base64.StdEncoding.EncodeToString(key) }

// postID identifies the content of a post. It is derived and not drawn, so that another leader uses
// the same id for the same content. A post with further events must get another one: receivers may
// discard an id that they have seen.
func postID(n *fsm.Notice, shortened bool) string {
	first, last := n.Events[0].Number, n.Events[len(n.Events)-1].Number
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %d %d %d %t", n.Cluster, n.Generation, first, last, n.Skipped+n.Dropped, shortened))
	return fmt.Sprintf("msg_%x", sum[:16])
}

// sign adds the headers of Standard Webhooks, with one signature for each key.
func sign(h http.Header, id string, now time.Time, content []byte, keys [][]byte) {
	timestamp := strconv.FormatInt(now.Unix(), 10)
	h.Set("Webhook-Id", id)
	h.Set("Webhook-Timestamp", timestamp)
	var signatures []string
	for _, key := range keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(id + "." + timestamp + "."))
		mac.Write(content)
		signatures = append(signatures, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	if len(signatures) > 0 {
		h.Set("Webhook-Signature", strings.Join(signatures, " "))
	}
}
