package agentflags

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/agent"
)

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
