package submit

import (
	"encoding/json"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/specflags"
	"muster/transport/image"
)

// pinnedImage is the output of pin-image. Released Python packages read it, so only add to it.
type pinnedImage struct {
	Name             string `json:"name"`
	Digest           string `json:"digest"`
	NeedsCredentials bool   `json:"needs_credentials"`
	Credentials      string `json:"credentials,omitempty"`
	Warning          string `json:"warning,omitempty"`
}

// NewPinImage is the command with which the Python SDK calls image.Pin.
func NewPinImage() *cobra.Command {
	var withCredentials bool
	cmd := &cobra.Command{
		Use:     "pin-image IMAGE",
		Short:   "Print the digest of an image as JSON (for the Python SDK only)",
		Example: "  muster pin-image ./train.sif",
		Hidden:  true,
		Args:    base.ExactArgs("one image"),
		RunE: func(cmd *cobra.Command, args []string) error {
			pinned, err := image.Pin(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			out := pinnedImage{Name: pinned.Image.Name, Digest: pinned.Image.Digest}
			out.NeedsCredentials = pinned.NeedsCredentials
			if pinned.LoginExpires() {
				out.Warning = specflags.ExpiryWarning(args[0])
			}
			if withCredentials {
				out.Credentials = string(pinned.Credentials)
			}
			return json.NewEncoder(cmd.OutOrStdout()).Encode(out)
		},
	}
	flagdef.Bool(cmd, &withCredentials, "credentials", false, "also print your registry credentials")
	return cmd
}
