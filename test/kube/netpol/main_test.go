// Package netpol runs the conformance suite of sigs.k8s.io/network-policy-api. The script ../conformance starts it.
package netpol

import (
	"context"
	"errors"
	"flag"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"
	api "sigs.k8s.io/network-policy-api/apis/v1beta1"
	"sigs.k8s.io/network-policy-api/conformance/tests"
	"sigs.k8s.io/network-policy-api/conformance/utils/config"
	"sigs.k8s.io/network-policy-api/conformance/utils/suite"
)

var image = flag.String("image", "", "the image with agnhost, which all nodes must have")

// needSCTP has the tests that probe SCTP. A test with a value does so only in the subtest whose name begins with it.
var needSCTP = map[string]string{
	"CNPAdminTierEgressSCTP":               "",
	"CNPAdminTierIngressSCTP":              "",
	"CNPAdminTierGress":                    "",
	"CNPAdminTierPortRange":                "",
	"CNPAdminTierEgressInlineCIDRPeers":    "",
	"CNPAdminTierEgressNodePeers":          "Should_support_a_'deny-egress'",
	"CNPBaselineTierEgressSCTP":            "",
	"CNPBaselineTierIngressSCTP":           "",
	"CNPBaselineTierGress":                 "",
	"CNPBaselineTierPortRange":             "",
	"CNPBaselineTierEgressInlineCIDRPeers": "",
	"CNPBaselineTierEgressNodePeers":       "Should_support_a_'deny-egress'",
}

// hasSCTP says whether the kernel, which all nodes share, has SCTP.
var hasSCTP bool

func TestMain(m *testing.M) {
	flag.Parse()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, syscall.IPPROTO_SCTP)
	switch {
	case err == nil:
		hasSCTP, err = true, syscall.Close(fd)
	case errors.Is(err, syscall.EPROTONOSUPPORT):
		var skip []string
		for name, subtest := range needSCTP {
			skip = append(skip, strings.TrimSuffix("TestConformance/^"+name+"$/"+subtest, "/"))
		}
		err = flag.Set("test.skip", strings.Join(skip, "|"))
	}
	if err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

func TestConformance(t *testing.T) {
	cluster, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		t.Fatal(err)
	}
	objects, err := client.New(cluster, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := api.Install(objects.Scheme()); err != nil {
		t.Fatal(err)
	}
	s := suite.New(suite.Options{
		Client:                     localPods{objects},
		ClientSet:                  kubernetes.NewForConfigOrDie(cluster),
		KubeConfig:                 *cluster,
		CleanupBaseResources:       true,
		EnableAllSupportedFeatures: true,
		// Each denied connection is waited for twice, so the suite's 3 s would add up to a quarter of an hour.
		TimeoutConfig: config.TimeoutConfig{RequestTimeout: time.Second, PokeInterval: 100 * time.Millisecond, PokeTimeout: 30 * time.Second},
	})
	s.Setup(t)
	s.Run(t, tests.ConformanceTests)
	whole := 0
	for _, test := range tests.ConformanceTests {
		switch subtest, needs := needSCTP[test.ShortName]; {
		case hasSCTP || !needs:
			whole++
		case subtest == "":
			t.Logf("%s is left out: this kernel has no SCTP", test.ShortName)
		default:
			t.Logf("%s is without its subtest %s: this kernel has no SCTP", test.ShortName, subtest)
		}
	}
	t.Logf("this kernel can run %d of the suite's %d tests whole", whole, len(tests.ConformanceTests))
}

// localPods makes the suite's pods fit the test cluster.
type localPods struct{ client.Client }

// Create gives the containers the local image. Without SCTP it removes those that listen on it, since they would exit.
func (c localPods) Create(ctx context.Context, o client.Object, options ...client.CreateOption) error {
	if set, ok := o.(*unstructured.Unstructured); ok && set.GetKind() == "StatefulSet" {
		path := []string{"spec", "template", "spec", "containers"}
		containers, _, err := unstructured.NestedSlice(set.Object, path...)
		if err != nil {
			return err
		}
		if !hasSCTP {
			containers = slices.DeleteFunc(containers, listensOnSCTP)
		}
		for _, container := range containers {
			fields, _ := container.(map[string]any)
			fields["image"], fields["imagePullPolicy"] = *image, "Never"
		}
		err = errors.Join(
			unstructured.SetNestedSlice(set.Object, containers, path...),
			// agnhost takes a minute to end
			unstructured.SetNestedField(set.Object, int64(1), "spec", "template", "spec", "terminationGracePeriodSeconds"),
		)
		if err != nil {
			return err
		}
	}
	return c.Client.Create(ctx, o, options...)
}

func listensOnSCTP(container any) bool {
	fields, _ := container.(map[string]any)
	variables, _ := fields["env"].([]any)
	return slices.ContainsFunc(variables, func(v any) bool {
		variable, _ := v.(map[string]any)
		name, _ := variable["name"].(string)
		return strings.HasPrefix(name, "SERVE_SCTP_PORT_")
	})
}
