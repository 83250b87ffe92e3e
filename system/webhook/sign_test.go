package webhook

import (
	"encoding/base64"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The values are the test vector of the reference libraries of Standard Webhooks.
func TestSign(t *testing.T) {
	const (
		secret    = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
		id        = "msg_p5jXN8AQM9LWM0D4loKWxJek"
		signature = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
	)
	key, err := base64.StdEncoding.DecodeString(secret)
	require.NoError(t, err)
	require.Equal(t, "whsec_"+secret, KeyText(key))
	signed := func(keys ...[]byte) http.Header {
		h := http.Header{}
		sign(h, id, time.Unix(1614265330, 0), []byte(`{"test": 2432232314}`), keys)
		return h
	}
	require.Equal(t, http.Header{"Webhook-Id": {id}, "Webhook-Timestamp": {"1614265330"}, "Webhook-Signature": {signature}}, signed(key))
	require.Equal(t, signature+" "+signature, signed(key, key).Get("webhook-signature"))
	require.NotContains(t, signed(), "Webhook-Signature")
}
