// Command shoald is Shoal's node daemon: a manager, a worker, or both, and the
// Docker Engine API on a unix socket.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal/cmd/manual"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/internal/input"
	"shoal/node/daemon"
	"shoal/node/resolver"
	"shoal/node/runtime/containerd"
	"shoal/node/usage"
)

// version is set by the build.
var version = "dev"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	root := &cobra.Command{
		Use: "shoald", Short: "Shoal's node daemon", Version: version, SilenceUsage: true, SilenceErrors: true,
	}
	root.SetArgs(arguments(os.Args[1:]))
	root.AddCommand(runCommand(), haltCommand(), manual.Command("8"), logWriterCommand(), filesCommand(),
		resolverCommand())
	if err := root.ExecuteContext(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "shoald:", err)
		stop()
		os.Exit(1)
	}
}

// arguments returns the arguments of a command line. Only those of commands that people type are cleaned.
func arguments(args []string) []string {
	if len(args) > 0 && (args[0] == runName || args[0] == haltName) {
		return input.Flags(args)
	}
	return args
}

const runName, haltName = "run", "halt"

func runCommand() *cobra.Command {
	var validate bool
	cmd := nodeCommand(runName, "Run the node until it is told to stop; its tasks go on",
		func(ctx context.Context, cfg daemon.Config) error {
			if err := checkDefaults(defaultsFile); err != nil {
				return err
			}
			if validate {
				fmt.Fprintln(os.Stderr, "configuration OK") // the words of dockerd
				return nil
			}
			return daemon.Run(ctx, cfg)
		})
	cmd.Flags().BoolVar(&validate, "validate", false, "check the flags and the settings, and quit")
	return cmd
}

func haltCommand() *cobra.Command {
	return nodeCommand(haltName,
		"Stop the containers of a node whose daemon has stopped, and remove its network; takes the flags of run",
		daemon.Halt)
}

// nodeCommand returns a command that works on this machine's node. All such commands have the same flags, so that they
// find the same node.
func nodeCommand(name, short string, work func(context.Context, daemon.Config) error) *cobra.Command {
	cfg := daemon.Config{Version: version}
	var level string
	var dns []string
	var file settingsFile
	cmd := &cobra.Command{
		Use: name, Short: short, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := new(slog.Level).UnmarshalText([]byte(level)); err != nil {
				return fmt.Errorf("--log-level %s: choose debug, info, warn or error", level)
			}
			if os.Geteuid() != 0 {
				return errors.New("the node's daemon makes network namespaces and mounts: run it as root")
			}
			if err := servers(&cfg, dns); err != nil {
				return err
			}
			file.flags = cmd.Flags()
			if err := file.load(&cfg); err != nil {
				return err
			}
			cfg.Logger = file.logger()
			go file.reloadOnHangup(cmd.Context(), cfg.Logger)
			return work(cmd.Context(), cfg)
		},
	}
	addFlags(cmd.Flags(), &cfg, &file, &dns, &level)
	return cmd
}

func addFlags(f *pflag.FlagSet, cfg *daemon.Config, file *settingsFile, dns *[]string, level *string) {
	hostname, err := os.Hostname()
	if err != nil {
		hostname = "localhost"
	}
	f.StringVar(&file.path, settingsFlag, "/etc/shoal/daemon.json",
		"the node's own settings, with the keys of Docker's daemon.json; read again after SIGHUP")
	f.StringVar(&cfg.StateDir, "state-dir", "/var/lib/shoal", "what the node must remember")
	f.StringVar(&cfg.ExecDir, "exec-dir", "/run/shoal", "network namespaces and what else a reboot may take away")
	f.StringVar(&cfg.Socket, "socket", "/run/shoal/shoal.sock", "unix socket of the Docker API")
	f.StringVar(&cfg.Hostname, "hostname", hostname, "the node's name")
	f.Lookup("hostname").DefValue = "the machine's" // the manual page is for all machines
	f.StringVar(&cfg.Containerd, "containerd", "/run/containerd/containerd.sock", "containerd's socket")
	f.StringVar(&cfg.ContainerdNamespace, "containerd-namespace", "shoal",
		"the namespace in containerd that is this node's own")
	f.StringVar(&cfg.CgroupParent, "cgroup-parent", "/shoal", "the cgroup below which containers have theirs")
	f.StringVar(&cfg.ResolvConf, "resolv-conf", "/etc/resolv.conf",
		"the machine's name servers, search list and options")
	f.StringArrayVar(dns, "dns", nil,
		"name server for tasks that name none, in place of the machine's; asked from the task's namespace")
	f.StringArrayVar(&cfg.DNS.Search, "dns-search", nil, "search domain for tasks that name none; . for none")
	f.StringArrayVar(&cfg.DNS.Options, "dns-opt", nil, "option in /etc/resolv.conf for tasks that name none")
	f.StringVar(&cfg.Balancer, "balancer", "auto", "load balancer: auto, ebpf, ipvs or nft")
	f.StringVar(&cfg.DataPath, "datapath", "auto", "what carries the frames of overlay networks: auto, ebpf or kernel")
	f.StringVar(&cfg.MeshReturn, "mesh-return", string(labels.ReturnByEntry),
		"who answers clients of published ports: the entry node, or with direct the task's node (flat networks)")
	cfg.BusyAt = usage.DefaultLimits
	f.Var(&cfg.BusyAt, "busy-at",
		"the use of the machine from which new tasks go to other nodes, and of a disk from which it warns; or off")
	f.DurationVar(&cfg.Election, "raft-election-timeout", 0,
		"how long managers wait for a leader's sign of life (0: 300ms)")
	f.Uint16Var(&cfg.GossipPort, "gossip-port", api.DefaultGossipPort,
		"TCP and UDP port of gossip in a cluster that is made here")
	f.Func("gateway-subnet", "private `subnet` through which tasks reach external networks (default: a free one)",
		func(text string) (err error) { cfg.GatewaySubnet, err = daemon.ParseGatewaySubnet(text); return err })
	f.Float64Var(&cfg.GossipScale, "gossip-scale", 1, "stretches the pace of gossip on slow machines")
	f.StringVar(level, "log-level", "info", "debug, info, warn or error")
}

// logWriterCommand returns the command that containerd's shims start for every container, so that its output is
// stored even while the daemon is down.
func logWriterCommand() *cobra.Command {
	return &cobra.Command{
		Use: containerd.LogCommand + " PATH", Hidden: true, Args: cobra.ExactArgs(1),
		Run: func(_ *cobra.Command, args []string) { containerd.LogWriterMain(args[0]) },
	}
}

// filesCommand returns the command that the daemon starts to read or change the files of one container.
func filesCommand() *cobra.Command {
	return &cobra.Command{
		Use: containerd.FilesCommand + " REQUEST", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error { return containerd.FilesMain(args[0]) },
	}
}

// servers parses the addresses of --dns.
func servers(cfg *daemon.Config, texts []string) error {
	for _, text := range texts {
		a, err := netip.ParseAddr(text)
		if err != nil {
			return fmt.Errorf("--dns %s: give the address of a name server", text)
		}
		cfg.DNS.Servers = append(cfg.DNS.Servers, a)
	}
	return nil
}

// resolverCommand returns the command that the daemon starts to answer the tasks' DNS queries. It also runs while the
// daemon is down.
func resolverCommand() *cobra.Command {
	return &cobra.Command{
		Use: resolver.Command + " DIR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error { return resolver.Main(args[0]) },
	}
}
