package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// Cilium's conditions of pools, L2 policies and objects of BGP. Their reasons are Cilium's too.
const (
	conditionPoolConflict = "cilium.io/PoolConflict"
	conditionTotal        = "cilium.io/IPsTotal"
	conditionAvailable    = "cilium.io/IPsAvailable"
	conditionUsed         = "cilium.io/IPsUsed"

	conditionNoNode        = "cilium.io/NoMatchingNode"
	conditionNoPeerConfigs = "cilium.io/MissingPeerConfigs"
	conditionSameNode      = "cilium.io/ConflictingClusterConfig"
	conditionNoSecret      = "cilium.io/MissingAuthSecret"
)

// reasonConflict is the reason of the condition Valid if an object does not fit to what else the log has.
const reasonConflict = "Conflict"

// badL2Fields has Cilium's condition for each field of an L2 policy that can be wrong.
var badL2Fields = [][2]string{
	{"spec.nodeSelector", "io.cilium/bad-node-selector"},
	{"spec.serviceSelector", "io.cilium/bad-service-selector"},
	{"spec.interfaces", "io.cilium/bad-interface-regex"},
}

// ofEdgeObject sets the conditions of a pool, an L2 policy or an object of BGP. wanted is nil if this version is invalid.
// All conditions but those about errors describe the version that is in force.
func (w *statusWriter) ofEdgeObject(ctx context.Context, u *statusUpdate, view fsm.View, wanted *eventpb.EdgeSet) {
	valid := u.valid.Load()
	if valid == nil || (valid.Status == metav1.ConditionTrue && !view.SameVIPConfig(wanted)) {
		return // a later round has the View with this version
	}
	if valid == u.restsWith && time.Now().Before(u.restsUntil) {
		return
	}
	defer func() {
		if !u.changed {
			u.restsWith, u.restsUntil = valid, time.Now().Add(timing.Paced(0, recorded.Present.Len(view))-retryAfter)
		}
	}()
	u.set(conditionValid, valid.Status, valid.Reason, valid.Message)
	kind, _ := vip.FindKind(u.resource.Resource)
	o, inLog := view.VIPConfig(kind.Kind, u.name)
	switch {
	case kind.Kind == eventpb.EdgeKind_ADDRESS_POOL:
		total, used := new(big.Int), 0
		if inLog {
			total, used = view.PoolUsage(o)
		}
		u.ofPool(view, wanted, total, big.NewInt(int64(used)))
	case kind.Kind == eventpb.EdgeKind_L2_POLICY:
		u.ofL2Errors()
		if inLog {
			u.ofNodes(view, o.Set.L2Policy.NodeSelector)
		}
	case kind.Kind == eventpb.EdgeKind_BGP_CLUSTER && inLog:
		u.ofNodes(view, o.Set.BgpCluster.NodeSelector)
		u.flag(conditionNoPeerConfigs, "MissingPeerConfigs", missingPeerConfigs(view, o.Set.BgpCluster))
		u.flag(conditionSameNode, "ConflictingClusterConfigs", sharedNode(view, o))
	case kind.Kind == eventpb.EdgeKind_BGP_PEER_CONFIG && inLog:
		if problem, known := w.missingSecret(ctx, o.Set.BgpPeerConfig.AuthSecret); known {
			u.flag(conditionNoSecret, "MissingAuthSecret", problem)
		}
	}
}

func (u *statusUpdate) ofPool(view fsm.View, wanted *eventpb.EdgeSet, total, used *big.Int) {
	var err error
	if wanted != nil {
		err = view.CheckVIPConfig(wanted)
	}
	if errors.Is(err, fsm.ErrPoolConflict) {
		u.set(conditionPoolConflict, metav1.ConditionTrue, "cidr_overlap", err.Error())
	} else {
		u.set(conditionPoolConflict, metav1.ConditionFalse, "resolved", "")
	}
	u.set(conditionTotal, metav1.ConditionUnknown, "noreason", total.String())
	u.set(conditionAvailable, metav1.ConditionUnknown, "noreason", new(big.Int).Sub(total, used).String())
	u.set(conditionUsed, metav1.ConditionUnknown, "noreason", used.String())
}

func (u *statusUpdate) ofL2Errors() {
	e, isField := errors.AsType[*vip.FieldError](u.invalid)
	for _, bad := range badL2Fields {
		if isField && strings.HasPrefix(e.Path, bad[0]) {
			u.flag(bad[1], "error", e.Error())
		} else {
			u.remove(bad[1])
		}
	}
}

func (u *statusUpdate) ofNodes(view fsm.View, selector *eventpb.Selector) {
	problem := "spec.nodeSelector: it selects no node that runs varve; change it, or label a node"
	for n := range view.Nodes() {
		if fsm.SelectsNode(selector, n) {
			problem = ""
			break
		}
	}
	u.flag(conditionNoNode, "NoMatchingNode", problem)
}

func missingPeerConfigs(view fsm.View, c *eventpb.BgpCluster) string {
	missing := map[string]bool{}
	for _, instance := range c.Instances {
		for _, p := range instance.Peers {
			if _, ok := view.VIPConfig(eventpb.EdgeKind_BGP_PEER_CONFIG, p.Config); !ok && p.Config != "" {
				missing[p.Config] = true
			}
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return fmt.Sprintf("peerConfigRef: no valid CiliumBGPPeerConfig has the name %s; apply one, or correct the name",
		strings.Join(slices.Sorted(maps.Keys(missing)), ", "))
}

// sharedNode says which node of a CiliumBGPClusterConfig follows an older one; "" if none does.
func sharedNode(view fsm.View, c *fsm.VIPConfig) string {
	for older := range view.VIPConfigs(eventpb.EdgeKind_BGP_CLUSTER) {
		if older.Created >= c.Created {
			continue
		}
		for n := range view.Nodes() {
			if fsm.SelectsNode(c.Set.BgpCluster.NodeSelector, n) && fsm.SelectsNode(older.Set.BgpCluster.NodeSelector, n) {
				return fmt.Sprintf("spec.nodeSelector: the node %s follows the older CiliumBGPClusterConfig %s; let only one select it",
					n.Name, older.Set.Ref.Name)
			}
		}
	}
	return ""
}

// secretCheck is what the API server has said about the Secret with a password.
type secretCheck struct {
	problem string
	known   bool
	at      time.Time
}

// missingSecret says why a Secret gives no password; "" if it does, or if name is empty. known is false if the API server
// does not answer.
func (w *statusWriter) missingSecret(ctx context.Context, name string) (problem string, known bool) {
	if name == "" {
		return "", true
	}
	maps.DeleteFunc(w.secrets, func(_ string, c secretCheck) bool { return time.Since(c.at) >= foreignEvery })
	if c, ok := w.secrets[name]; ok {
		return c.problem, c.known
	}
	ctx, cancel := context.WithTimeout(ctx, summaryTimeout)
	defer cancel()
	var secret corev1.Secret
	err := w.Client.core.Get().Namespace(w.Edge.SecretsNamespace).Resource("secrets").Name(name).Do(ctx).Into(&secret)
	about := fmt.Sprintf("spec.authSecretRef: the Secret %s/%s", w.Edge.SecretsNamespace, name)
	switch {
	case apierrors.IsNotFound(err):
		problem = about + " does not exist; create it, with the key password"
	case apierrors.IsForbidden(err):
		problem = about + " is not readable for varve; see the Helm values below bgpControlPlane.secretsNamespace"
	case err == nil && len(secret.Data["password"]) == 0:
		problem = about + " lacks the key password; add it"
	}
	known = err == nil || problem != ""
	w.secrets[name] = secretCheck{problem, known, time.Now()}
	return problem, known
}
