package container

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// runHooks runs hooks as an OCI runtime does at createContainer. Each reads a state from its
// standard input, and finds the root of the container in the config.json of that state's bundle.
func runHooks(hooks []specs.Hook) error {
	if len(hooks) == 0 {
		return nil
	}
	// Neither value can fail to encode.
	config, _ := json.Marshal(map[string]any{"ociVersion": specs.Version, "root": specs.Root{Path: rootDir}})
	state, _ := json.Marshal(specs.State{
		Version: specs.Version, ID: fmt.Sprint("muster-", os.Getpid()), Status: specs.StateCreating,
		Pid: os.Getpid(), Bundle: bundleDir,
	})
	if err := writeFile(filepath.Join(bundleDir, "config.json"), config); err != nil {
		return err
	}
	for _, hook := range hooks {
		command := &exec.Cmd{
			Path: hook.Path, Args: hook.Args, Env: append(os.Environ(), hook.Env...), Stdin: bytes.NewReader(state),
		}
		if output, err := command.CombinedOutput(); err != nil {
			name := strings.Join(hook.Args[:min(len(hook.Args), 2)], " ")
			return fmt.Errorf("the host's CDI hook %q has failed (%w): %.300s; "+
				"install NVIDIA's Container Toolkit 1.20.1 or later, and generate the CDI file again",
				name, err, bytes.TrimSpace(output))
		}
	}
	return nil
}
