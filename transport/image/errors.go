package image

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

var (
	// ErrUnavailable marks failures of a registry or the network, which another try may not have.
	ErrUnavailable = errors.New("the registry is unavailable")
	// ErrDenied marks the statuses 401 and 403.
	ErrDenied = errors.New("the registry denies access")
)

// networkError is the failure of a connection.
type networkError struct{ cause error }

func (e networkError) Unwrap() error { return ErrUnavailable }

func (e networkError) Error() string {
	// net/http quotes malformed answers, which may echo credentials.
	cause, _, _ := strings.Cut(e.cause.Error(), ` "`)
	if errors.Is(e.cause, context.DeadlineExceeded) {
		cause = "it did not answer in time"
	}
	return fmt.Sprintf("%v: %s; check its address, the network and HTTPS_PROXY", ErrUnavailable, cause)
}

// networkBody distinguishes a cut transfer from a damaged layer.
type networkBody struct{ io.ReadCloser }

func (b networkBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = networkError{fmt.Errorf("the transfer was cut: %w", err)}
	}
	return n, err
}

// explain turns the error of a request into a cause and a remedy. It omits bodies and URLs, since
// they may contain credentials.
func (r *Repository) explain(err error) error {
	network, isNetwork := errors.AsType[networkError](err)
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](network.cause)
	_, lacksTLS := errors.AsType[tls.RecordHeaderError](network.cause)
	status, hasStatus := errors.AsType[*transport.Error](err)
	// On loopback the library tries both schemes, and a TLS server answers plain HTTP with 400.
	isWrongScheme := hasStatus && isNetwork && status.StatusCode == http.StatusBadRequest
	switch {
	case errors.Is(network.cause, context.Canceled):
		return context.Canceled
	case isUntrusted:
		return fmt.Errorf("%w; put the registry's authority in %s/%s/ca.crt, or name it in SSL_CERT_FILE",
			network.cause, certificatesDir, r.host())
	case hasStatus && !isWrongScheme:
		return r.explainStatus(status.StatusCode)
	case lacksTLS && !isLoopback(&url.URL{Host: r.host()}):
		return fmt.Errorf("the registry has no TLS, and %w; give it a certificate", errPlainHTTP)
	case isNetwork:
		return network
	}
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	cause, _, _ := strings.Cut(err.Error(), ":\n")
	return fmt.Errorf("cannot use the registry: %.200q; check the name, or ask the registry's operator", cause)
}

func (r *Repository) explainStatus(code int) error {
	status := fmt.Sprintf("%d %s", code, http.StatusText(code))
	isDenied := code == http.StatusUnauthorized || code == http.StatusForbidden
	remedy := fmt.Sprintf("check the name, or log in with `docker login %s`, enroot or Apptainer, and submit again", r.host())
	switch {
	case isDenied && r.auth == authn.Anonymous:
		return fmt.Errorf("%w without a login (%s); %s", ErrDenied, status, remedy)
	case isDenied:
		return fmt.Errorf("%w with your login (%s); %s", ErrDenied, status, remedy)
	case code == http.StatusNotFound:
		return fmt.Errorf("the registry does not have it (%s); check the repository, and the tag or digest", status)
	case code == http.StatusTooManyRequests:
		return fmt.Errorf("%w: it throttles requests (%s); try later, log in, or use a mirror", ErrUnavailable, status)
	case code >= http.StatusInternalServerError, code == http.StatusRequestTimeout:
		return fmt.Errorf("%w: it answers %s; try later, or ask its operator", ErrUnavailable, status)
	}
	return fmt.Errorf("the registry answers %s; check the name, or ask the registry's operator", status)
}

// damaged describes content that does not match its digest or its format.
func damaged(cause error) error {
	if _, isOfTransfer := errors.AsType[transferError](cause); isOfTransfer {
		return cause
	}
	return fmt.Errorf("the image is damaged: %.200v; push or save it again", cause)
}
