package recorded

import "time"

// CNIDelay is how long another CNI may need to follow a change. Until then, packets may still get the earlier verdict.
// Cilium 1.19.4 on a busy machine needed up to 35 s after a change of labels.
const CNIDelay = time.Minute
