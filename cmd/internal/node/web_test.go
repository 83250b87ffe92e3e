package node

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConsole_RefusesOtherOrigins(t *testing.T) {
	for origin, want := range map[string]int{"https://localhost:7380": 200, "https://localhost:8080": 403, "null": 403} {
		request, answer := httptest.NewRequest(http.MethodPost, "https://localhost:7380/", nil), httptest.NewRecorder()
		request.Header.Set("Origin", origin)
		sameOrigin(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(answer, request)
		require.Equal(t, want, answer.Code, origin)
	}
}
