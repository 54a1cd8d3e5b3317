//go:build apiserver

package recorder

import (
	"os"
	"strings"
	"testing"
)

const nightly = `{apiVersion: batch/v1, kind: CronJob, metadata: {name: backup, namespace: shop}, spec: {schedule: "0 2 * * *",
  jobTemplate: {spec: {template: {metadata: {labels: {app: backup}}, spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}}}`

// The recorder knows a CronJob that has not run, and tries policies that no CNI enforces.
func TestARecorderLeadsToDefaultDeny(t *testing.T) {
	t.Parallel()
	c := newHooked(t)
	c.apply(nightly)
	c.recordFlows(0)
	c.says("policy adopt -n shop --window 1s", "open", "CronJob shop/backup (0 2 * * *) has not run", "--from=cronjob/backup")
	dir := c.path("policies")
	c.says("policy suggest -n shop --dir "+dir, "policies may lack connections: CronJob shop/backup")
	if text, err := os.ReadFile(dir + "/shop/unseen-backup.yaml"); err != nil || !strings.Contains(string(text), "app: backup") {
		t.Errorf("%v:\n%s", err, text)
	}
	c.says("policy try "+dir+"/shop", "nothing is dropped")
	c.says("policy adopt -n shop", "observed", "the trial has run for")
	c.says("log read --stream note/varve/trial", "tries policy np/shop/seen-default-deny")
	c.says("policy try --end shop", "has ended")
}
