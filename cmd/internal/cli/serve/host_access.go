package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/cli/admin"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/uploads"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/sys/atomicfile"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

// awaitClient calls client, and averts systemd's start timeout meanwhile.
func (f *hostFlags) awaitClient(
	ctx context.Context, c *base.Globals, service *daemon.Systemd, hasRanks bool, in io.Reader, log io.Writer,
) (*client.Client, error) {
	defer service.Await("waiting for a leader, to log in")()
	return f.client(ctx, c, hasRanks, in, log)
}

// client returns the client of an agent. It prefers the token in the state directory, and uses
// --login if that token is missing or refused. With neither, it uses the user's credential.
func (f *hostFlags) client(ctx context.Context, c *base.Globals, hasRanks bool, in io.Reader, log io.Writer) (*client.Client, error) {
	own := admin.AgentAccess(f.stateDir, c.Access.Insecure)
	c.Access.ServersFile = own.ServersFile
	machine, _ := os.Hostname()
	machine = cmp.Or(f.machine, machine)
	_, err := os.Stat(own.TokenFile)
	hasToken := err == nil
	switch {
	case !hasToken && f.login == "":
		return f.usersClient(c, hasRanks)
	case !hasToken:
		waiting := time.AfterFunc(c.Timeout, func() { fmt.Fprintln(log, "muster: not logged in yet, because no leader is responding; retrying") })
		defer waiting.Stop()
		if _, err := admin.LogIn(ctx, c, f.login, in, machine, own.TokenFile); err != nil {
			return nil, err
		}
	case f.login != "" && isRefused(ctx, c, own):
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		if _, err := admin.LogIn(ctx, c, f.login, in, machine, own.TokenFile); err != nil {
			// The agent starts anyway, since it may have programs to take over.
			fmt.Fprintf(log, "muster: %v; trying the earlier token\n", err)
		}
	}
	muster, err := c.NewClient(own)
	if errors.Is(err, tlsconf.ErrToken) || errors.Is(err, smallfile.ErrEncoding) {
		return nil, fmt.Errorf("%w; if the file is damaged, run 'muster access add NAME --role host', "+
			"and start the agent with --login INVITATION", err)
	}
	return muster, err
}

// usersClient returns a client with the credential of the agent's user. Ranks belong to the
// identity that started them. So an agent with running ranks keeps using the secret that it started
// them with, even if its user has logged in since.
func (f *hostFlags) usersClient(c *base.Globals, hasRanks bool) (*client.Client, error) {
	cfg := c.Access
	recordFile := filepath.Join(f.stateDir, "secret-path") // It names the secret with which the ranks were started.
	if hasRanks && cfg.SecretFile == "" {
		var err error
		cfg.SecretFile, err = smallfile.ReadLenient(recordFile)
		if errors.Is(err, smallfile.ErrEncoding) {
			return nil, fmt.Errorf("cannot tell which secret the running ranks use: %s is damaged; pass --secret-file", recordFile)
		}
	}
	muster, err := c.NewClient(cfg)
	isRecorded := cfg.SecretFile != c.Access.SecretFile
	if err != nil && isRecorded {
		return nil, fmt.Errorf("%w; %s records which secret the running ranks use; if it is wrong, pass --secret-file", err, recordFile)
	}
	if err == nil && !hasRanks {
		_ = atomicfile.Write(recordFile, []byte(muster.SecretFile())) // An agent with a full disk starts no ranks.
	}
	return muster, err
}

// isRefused reports whether the credential in cfg is unusable, or the cluster promptly rejects it.
func isRefused(ctx context.Context, c *base.Globals, cfg client.Config) bool {
	muster, err := c.NewClient(cfg)
	if err != nil {
		return true
	}
	defer muster.Close()
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_, err = muster.Cluster().WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	return client.Denied(err) || client.Unrecognized(err)
}

// isOwnAccount reports whether a value of --user is the name or the number of this process's user.
func isOwnAccount(name string) bool {
	if u, err := user.Lookup(name); err == nil {
		name = u.Uid
	}
	return name == strconv.Itoa(os.Getuid())
}

// isolatePrograms sets the Unix user of the programs. It fails if they could read the secret of a
// cluster with remote servers. If ranks are already running, it only logs that error.
func (f *hostFlags) isolatePrograms(c *base.Globals, cfg *agent.Config) (err error) {
	cfg.GuardsAccount = f.user == ""
	if f.user != "" && !isOwnAccount(f.user) {
		cfg.User, err = lookUpUser(f.user)
		if err != nil {
			return err
		}
	}
	if f.separateOwners {
		cfg.Homes = filepath.Join(cmp.Or(cfg.UploadDir, uploads.DefaultDir), "muster-homes")
	}
	if where := exposedSecret(c, cfg); where != "" && slices.ContainsFunc(cfg.Client.Servers(), isRemote) {
		err := fmt.Errorf("programs could read the cluster's secret in %s; run the agent as root with a --user who cannot read it, "+
			"or run it as such a user with --login", where)
		if !cfg.State.HasRanks() {
			return err
		}
		cfg.Logger.Error("continuing only because ranks are running", "error", err)
	}
	if cfg.User != nil {
		cfg.Logger.Info("programs run as another user, and cannot read the credential of this agent", "user", f.user)
	} else {
		cfg.Logger.Info("programs run as the user of this agent, and can read its credential; as root, --user prevents that")
	}
	return nil
}

// exposedSecret returns a place where programs could read the cluster's secret, or "". It checks
// the agent's own secret, the user's secret file, and the data directories beside that file.
func exposedSecret(c *base.Globals, cfg *agent.Config) string {
	own, _, _ := tlsconf.FindKeyring(c.Access.SecretFile)
	all := []*tlsconf.Keyring{own, tlsconf.FileKeyring(tlsconf.UserSecretPath())}
	beside, _ := filepath.Glob(filepath.Join(filepath.Dir(tlsconf.UserSecretPath()), "*", "secret"))
	for _, path := range beside {
		all = append(all, tlsconf.FileKeyring(path))
	}
	for _, keys := range all {
		hasSecret := keys.Reload() == nil && keys.Find(cfg.Client.Fingerprint()) != nil
		if hasSecret && (cfg.User == nil || isOwnedBy(keys.Path(), cfg.User.Uid)) {
			return cmp.Or(keys.Path(), "MUSTER_SECRET")
		}
	}
	return ""
}

func isOwnedBy(path string, uid uint32) bool {
	var file unix.Stat_t
	return unix.Stat(path, &file) == nil && file.Uid == uid
}

func isRemote(server string) bool {
	host, _, _ := net.SplitHostPort(server)
	return host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// lookUpUser finds a user in /etc/passwd, or parses UID:GID,GID…. The agent adds the groups that a
// directory service has for a name.
func lookUpUser(name string) (*machine.User, error) {
	found := &machine.User{Name: name, Home: "/"}
	uid, groups, _ := strings.Cut(name, ":")
	numbers := append([]string{uid}, strings.Split(groups, ",")...)
	if u, err := user.Lookup(name); err == nil {
		more, _ := u.GroupIds() // After an error, the programs only have fewer rights.
		found.Home = u.HomeDir
		numbers = append([]string{u.Uid, u.Gid}, more...)
	}
	var ids []uint32 // the user, its primary group, and its other groups
	for _, text := range numbers {
		n, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return nil, parse.Usagef("--user %s: specify a user name from /etc/passwd, or numeric IDs as UID:GID,GID…", name)
		}
		ids = append(ids, uint32(n))
	}
	if os.Getuid() != 0 || ids[0] == 0 {
		return nil, parse.Usagef("--user %s: the agent must run as root, and the programs as another user", name)
	}
	found.Credential = syscall.Credential{Uid: ids[0], Gid: ids[1], Groups: ids[2:]}
	return found, nil
}
