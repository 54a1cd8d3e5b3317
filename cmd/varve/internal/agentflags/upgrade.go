package agentflags

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/agent"
	"github.com/varve-net/varve/cmd/varve/internal/cmdline"
	"github.com/varve-net/varve/internal/view/upgrade"
)

// upgradeFlags adds the flags that say when the leader finishes an upgrade.
func (f *Agent) upgradeFlags(cmd *cobra.Command, cfg *agent.Config) {
	cmd.Flags().Var(cmdline.Duration(&f.finishAfter, upgrade.DefaultFinishAfter), "upgrade-finish-after",
		"time from the last node's upgrade until the leader finishes the upgrade, and you cannot go back (0: never by itself)")
	cmd.Flags().StringVar(&cfg.UpgradeFinish, "upgrade-finish", "",
		"finish the upgrade as soon as all nodes have this version, as 'varve node list' shows it")
}

func (f *Agent) fillUpgrade(cfg *agent.Config) error {
	switch {
	case slices.Contains([]string{"true", "false"}, cfg.UpgradeFinish):
		return fmt.Errorf("upgrade-finish: %s; give the new version, as `varve node list` shows it", cfg.UpgradeFinish)
	case f.finishAfter < 0:
		return fmt.Errorf("upgrade-finish-after: %s; give the duration without a minus, or 0 for never", f.finishAfter)
	case f.finishAfter == 0:
		cfg.UpgradeFinishAfter = -1
	case f.finishAfter != upgrade.DefaultFinishAfter:
		cfg.UpgradeFinishAfter = f.finishAfter
	}
	return nil
}
