//go:build alone

package keeper

import "embed"

// embedded is empty in the small keeper itself.
var embedded embed.FS
