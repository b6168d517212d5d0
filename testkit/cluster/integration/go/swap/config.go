package swap

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/runtime"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/component-base/featuregate"
	configv1 "k8s.io/kube-scheduler/config/v1"
	"k8s.io/kubernetes/pkg/features"
	"k8s.io/kubernetes/pkg/scheduler/apis/config"
	"k8s.io/kubernetes/pkg/scheduler/apis/config/scheme"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins"
	"k8s.io/kubernetes/pkg/scheduler/framework/plugins/names"
)

// passivePlugins are Go plugins that whole tables of tests enable, and that decide nothing in the cases that run. Each
// maps to the default plugin whose work it does, if there is one.
var passivePlugins = map[string]string{
	"mockBindPlugin":         names.DefaultBinder,
	"mockPGPostFilterPlugin": "",
	"filter-plugin":          "",
}

type object = map[string]any

func writeKubeconfig(folder string, cluster *rest.Config) string {
	path := filepath.Join(folder, "kubeconfig")
	must(clientcmd.WriteToFile(clientapi.Config{
		CurrentContext: "test",
		Clusters:       map[string]*clientapi.Cluster{"test": {Server: cluster.Host, InsecureSkipTLSVerify: true}},
		AuthInfos:      map[string]*clientapi.AuthInfo{"test": {Token: cluster.BearerToken}},
		Contexts:       map[string]*clientapi.Context{"test": {Cluster: "test", AuthInfo: "test"}},
	}, path))
	return path
}

// writeBerthConfig turns on what kube-scheduler does by default, and the groups that the test's feature gates allow.
func writeBerthConfig(folder string, profiles []config.KubeSchedulerProfile) string {
	var schedulerNames []string
	for _, profile := range profiles {
		schedulerNames = append(schedulerNames, profile.SchedulerName)
	}
	pod := object{"mode": "schedule", "schedulerNames": schedulerNames, "runtimePods": true, "allocateDevices": true}
	groups := object{
		"podGroup":          versionIf(features.GenericWorkload),
		"compositePodGroup": versionIf(features.CompositePodGroup),
	}
	content, err := json.Marshal(object{
		"kinds":      object{"pod": pod, "run": object{"mode": "off"}},
		"groups":     groups,
		"preemption": object{"enabled": true},
	})
	must(err)
	return write(folder, "berth.json", content)
}

func versionIf(gate featuregate.Feature) string {
	if utilfeature.DefaultFeatureGate.Enabled(gate) {
		return "v1beta1"
	}
	return "off"
}

// writeSchedulerConfig writes the test's profiles as a configuration file of kube-scheduler.
func writeSchedulerConfig(folder string, profiles []config.KubeSchedulerProfile) string {
	file := &config.KubeSchedulerConfiguration{}
	for _, profile := range profiles {
		profile := profile.DeepCopy()
		dropPassivePlugins(profile.Plugins)
		file.Profiles = append(file.Profiles, *profile)
	}
	format, _ := runtime.SerializerInfoForMediaType(scheme.Codecs.SupportedMediaTypes(), runtime.ContentTypeJSON)
	encoded, err := runtime.Encode(scheme.Codecs.EncoderForVersion(format.Serializer, configv1.SchemeGroupVersion), file)
	must(err)
	// The encoder also writes the empty settings of the process, such as those of its leader election.
	var whole object
	must(json.Unmarshal(encoded, &whole))
	content, err := json.Marshal(object{"apiVersion": whole["apiVersion"], "kind": whole["kind"], "profiles": whole["profiles"]})
	must(err)
	return write(folder, "scheduler.json", content)
}

// dropPassivePlugins refuses any other plugin of a test: without that plugin, the test could pass and prove nothing.
func dropPassivePlugins(all *config.Plugins) {
	inTree := plugins.NewInTreeRegistry()
	for _, name := range append(all.Names(), namesOf(all.MultiPoint.Enabled)...) {
		if _, isPassive := passivePlugins[name]; !isPassive && inTree[name] == nil {
			must(fmt.Errorf("the test needs the Go plugin %s: list it in expectations.toml", name))
		}
	}
	for _, point := range []*config.PluginSet{&all.MultiPoint, &all.PreFilter, &all.Filter} {
		for name, standsFor := range passivePlugins {
			index := slices.Index(namesOf(point.Enabled), name)
			if index >= 0 && standsFor != "" {
				point.Enabled[index].Name = standsFor
			} else if index >= 0 {
				point.Enabled = slices.Delete(point.Enabled, index, index+1)
			}
		}
	}
}

func namesOf(enabled []config.Plugin) (all []string) {
	for _, plugin := range enabled {
		all = append(all, plugin.Name)
	}
	return all
}

func write(folder, name string, content []byte) string {
	path := filepath.Join(folder, name)
	must(os.WriteFile(path, content, 0o600))
	return path
}
