package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/proxy"
)

// uninstallTimeout is shorter than Helm's time for a hook, so that the reason is in the Job's log.
const uninstallTimeout = 4 * time.Minute

// Kubernetes has the steps that containers of the Helm chart run. The image has no shell.
func Kubernetes(out *output.Printer) *cobra.Command {
	var forget bool
	finish := &cobra.Command{
		Use: "finish-uninstall", Short: "Remove varve from the nodes, unless it is installed", Args: cmdline.NoArgs, Hidden: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client, err := kubernetes.InCluster(slog.New(slog.NewTextHandler(out.Log, nil)))
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), uninstallTimeout)
			defer cancel()
			skipped, err := client.FinishUninstall(ctx, forget)
			if errors.Is(err, kubernetes.ErrInstalled) { // somebody has applied the chart's hooks like other objects
				fmt.Fprintf(out.Stdout, "nothing is removed: %v\n", err)
				return nil
			}
			if len(skipped) > 0 {
				err = errors.Join(err,
					fmt.Errorf("the nodes %s do not answer, and still have varve; run `varve cleanup` there, or delete them", strings.Join(skipped, ", ")))
			}
			return err
		},
	}
	finish.Flags().BoolVar(&forget, "forget", false, "the history is deleted, so delete what leads to it, too")
	cmd := &cobra.Command{Use: "kubernetes", Short: "Steps of the Helm chart", Hidden: true}
	cmd.AddCommand(finish, relayCommand(out), &cobra.Command{
		Use: "proxy-started SOCKET", Short: "Check that the DNS proxy of this pod has started", Args: cobra.ExactArgs(1), Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error { return proxy.ProcessStarted(cmd.Context(), args[0]) },
	}, &cobra.Command{
		Use: "mount-bpffs", Short: "Mount the BPF file system if it is missing", Args: cmdline.NoArgs, Hidden: true,
		RunE: func(*cobra.Command, []string) error { return mountForPods(node.DefaultBPFRoot) },
	})
	return cmd
}

// mountForPods gives the folder for pins a bpffs. It mounts one on the folder's parent, the volume bpf.root, unless
// that would hide files. A mount on the folder itself outlives `helm uninstall`, whose pods cannot unmount on the node.
func mountForPods(pins string) error {
	volume := filepath.Dir(pins)
	if entries, err := os.ReadDir(volume); err == nil && len(entries) == 0 {
		if _, err := bpf.MountBPFFS(volume); err != nil {
			return err
		}
	}
	_, err := bpf.MountBPFFS(pins)
	return err
}
