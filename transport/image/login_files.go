package image

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	"muster/transport/input"
	"muster/transport/smallfile"
)

// Many clusters have no Docker, so their users keep logins with Apptainer or enroot. A file that
// cannot be read counts as empty, and the registry's denial then has the remedy. The variable
// APPTAINER_DOCKER_PASSWORD is not read: it names no registry, so each one would get the password.

// dockerConfig is a file in the format of Docker's config.json.
type dockerConfig struct {
	Auths       map[string]*authn.AuthConfig
	CredHelpers map[string]string
	CredsStore  string
}

func readDockerConfig(path string) (config dockerConfig) {
	text, _ := smallfile.ReadLenient(path)
	_ = json.Unmarshal([]byte(text), &config)
	return config
}

// dirOf returns the directory in a variable, or else the usual one.
func dirOf(variable, usual string) string {
	return cmp.Or(os.Getenv(variable), input.ExpandHome(usual))
}

// namesOf returns the hosts under which users store the login for a registry.
func namesOf(registry string) []string {
	switch registry {
	case name.DefaultRegistry, "registry-1.docker.io":
		return []string{name.DefaultRegistry, "docker.io", "registry-1.docker.io", "auth.docker.io"}
	case "nvcr.io":
		return []string{registry, "authn.nvidia.com"}
	}
	return []string{registry}
}

// apptainerLogin returns what `apptainer registry login` or Singularity has stored, or nil.
func apptainerLogin(registry string) *authn.AuthConfig {
	for _, dir := range []string{dirOf("APPTAINER_CONFIGDIR", "~/.apptainer"), dirOf("SINGULARITY_CONFIGDIR", "~/.singularity")} {
		auths := readDockerConfig(filepath.Join(dir, "docker-config.json")).Auths
		for _, key := range slices.Sorted(maps.Keys(auths)) {
			host := key
			if address, err := url.Parse(key); err == nil && address.Host != "" {
				host = address.Host
			}
			auth := auths[key]
			hasSecret := auth != nil && auth.Password+auth.IdentityToken != ""
			if hasSecret && slices.Contains(namesOf(registry), host) {
				return auth
			}
		}
	}
	return nil
}

// enrootLogin returns the login in enroot's .credentials, or nil. Its entries mostly have no port.
func enrootLogin(ctx context.Context, registry string) *authn.AuthConfig {
	dir := dirOf("ENROOT_CONFIG_PATH", filepath.Join(dirOf("XDG_CONFIG_HOME", "~/.config"), "enroot"))
	text, mayRun := readEnrootFile(filepath.Join(dir, ".credentials"))
	hosts := append(namesOf(registry), (&url.URL{Host: registry}).Hostname())
	entry := regexp.MustCompile(`(?m)^\s*machine\s+(\S+)\s+login\s+(\S+)\s+password[ \t]+(\$[^\r\n]*|\S+)`)
	for _, parts := range entry.FindAllStringSubmatch(text, -1) {
		if !slices.Contains(hosts, parts[1]) {
			continue
		}
		password := strings.TrimSpace(parts[3])
		isOneLine := !strings.Contains(strings.TrimSpace(parts[0]), "\n")
		if isOneLine && strings.HasPrefix(password, "$") { // enroot takes all others literally
			if !mayRun {
				continue
			}
			password = expandPassword(ctx, password)
		}
		if password != "" {
			return &authn.AuthConfig{Username: parts[2], Password: password}
		}
	}
	return nil
}

// readEnrootFile also reports whether a shell may run the text. The file may be a stranger's: sudo
// can keep HOME, and a relative path leads into whatever directory the user is in.
func readEnrootFile(path string) (text string, mayRun bool) {
	file, err := os.Open(path)
	if err != nil {
		return "", false
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return "", false
	}
	content, _ := smallfile.ReadAll(file, path)
	text, _ = smallfile.LenientText(content)
	const othersWrite = 0o002
	isProtected := isOfUserOrRoot(info) && info.Mode()&othersWrite == 0
	return text, isProtected && filepath.IsAbs(path)
}

// expandPassword lets the shell expand a password that begins with $, as enroot's evalnetrc does.
// So the user's own file may name a variable, or a command such as $(aws ecr get-login-password).
func expandPassword(ctx context.Context, text string) string {
	shell := exec.CommandContext(ctx, "/bin/sh", "-fc", "printf '%s ' "+text)
	shell.WaitDelay = time.Second
	out, _ := shell.Output()
	return strings.TrimSpace(string(out))
}

// LoginExpires reports whether the credentials are probably a token that lasts only for hours.
func (p Pinned) LoginExpires() bool {
	var l login
	if json.Unmarshal(p.Credentials, &l) != nil {
		return false
	}
	// The tokens of Google, Amazon and Azure come with these user names.
	ofClouds := []string{"oauth2accesstoken", "_dcgcloud_token", "AWS", "00000000-0000-0000-0000-000000000000"}
	// Helpers do not tell how long an answer lasts. These only store what the user has typed.
	keyrings := []string{"", "desktop", "osxkeychain", "pass", "secretservice", "wincred"}
	config := readDockerConfig(filepath.Join(dirOf("DOCKER_CONFIG", "~/.docker"), "config.json"))
	helper := strings.TrimSuffix(cmp.Or(config.CredHelpers[l.Registry], config.CredsStore), ".exe")
	return slices.Contains(ofClouds, l.Username) || !slices.Contains(keyrings, helper)
}
