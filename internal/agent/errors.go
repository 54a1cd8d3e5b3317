package agent

import (
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/nodes"
)

// ErrConfig is returned by Run for an invalid setting. The message names the setting.
var ErrConfig = component.ErrConfig

// ErrNewSettings is returned by Run if the agent must be started again, with the settings that its file has now.
var ErrNewSettings = nodes.ErrNewSettings
