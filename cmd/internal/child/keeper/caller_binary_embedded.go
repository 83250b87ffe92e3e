//go:build !alone

package keeper

import "embed"

// embedded has the small keeper that `make build` puts there; a plain `go build` has none.
//
//go:embed all:binary
var embedded embed.FS
