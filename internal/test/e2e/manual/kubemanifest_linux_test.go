package manual

import (
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// kubeManifest is what the tests need of deploy/kubernetes.yaml, with the field names that Kubernetes uses.
type kubeManifest struct {
	services map[string]*kubeService
	budget   struct {
		MaxUnavailable int
		Selector       kubeSelector
	}
	name string // name of the StatefulSet
	set  struct {
		Replicas                         int
		ServiceName, PodManagementPolicy string
		UpdateStrategy                   struct{ Type string }
		Selector                         kubeSelector
		Template                         struct {
			Metadata kubeMetadata
			Spec     kubePodSpec
		}
		VolumeClaimTemplates []struct{ Metadata kubeMetadata }
	}
}

type kubeMetadata struct {
	Name   string
	Labels map[string]string
}

type kubeSelector struct{ MatchLabels map[string]string }

type kubeService struct {
	ClusterIP                string
	PublishNotReadyAddresses bool
	Selector                 map[string]string
	Ports                    []struct {
		Port       int
		TargetPort string
	}
}

type kubePodSpec struct {
	TerminationGracePeriodSeconds int
	EnableServiceLinks            *bool
	SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup uint32 }
	Affinity                      struct {
		PodAntiAffinity struct {
			Required  [1]struct{ LabelSelector kubeSelector } `json:"requiredDuringSchedulingIgnoredDuringExecution"`
			Preferred [1]struct {
				PodAffinityTerm struct {
					TopologyKey   string
					LabelSelector kubeSelector
				}
			} `json:"preferredDuringSchedulingIgnoredDuringExecution"`
		}
	}
	Containers [1]kubeContainer
	Volumes    []struct {
		Name   string
		Secret struct {
			SecretName  string
			DefaultMode os.FileMode
		}
	}
}

type kubeContainer struct {
	Name, Image string
	Args        []string
	Env         []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef     *struct{ FieldPath string }
			SecretKeyRef *struct{ Name, Key string }
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	StartupProbe, LivenessProbe, ReadinessProbe kubeProbe
	VolumeMounts                                []struct{ Name, MountPath string }
}

type kubeProbe struct{ HTTPGet struct{ Path, Port string } }

func readKubeManifest(t *testing.T, file string) *kubeManifest {
	t.Helper()
	raw, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	m := &kubeManifest{services: map[string]*kubeService{}}
	for _, document := range strings.Split(string(raw), "\n---\n")[1:] {
		var object struct {
			Kind     string
			Metadata kubeMetadata
			Spec     any
		}
		if err := yaml.Unmarshal([]byte(document), &object); err != nil {
			t.Fatal(err)
		}
		var into any
		switch object.Kind {
		case "Service":
			m.services[object.Metadata.Name] = new(kubeService)
			into = m.services[object.Metadata.Name]
		case "PodDisruptionBudget":
			into = &m.budget
		case "StatefulSet":
			m.name, into = object.Metadata.Name, &m.set
		}
		spec, err := json.Marshal(object.Spec) // JSON decoding matches fields by name, so they need no tags
		if err == nil {
			err = json.Unmarshal(spec, into)
		}
		if err != nil {
			t.Fatalf("%s: %v", object.Kind, err)
		}
	}
	return m
}

func (m *kubeManifest) container() *kubeContainer { return &m.set.Template.Spec.Containers[0] }

// port returns the number of the container's port with the name, or 0.
func (m *kubeManifest) port(name string) int {
	for _, p := range m.container().Ports {
		if p.Name == name {
			return p.ContainerPort
		}
	}
	return 0
}

// TestKubernetesManifest checks what TestKubernetes takes for granted.
func TestKubernetesManifest(t *testing.T) {
	t.Parallel()
	m := readKubeManifest(t, "../../../../deploy/kubernetes.yaml")
	pod := m.set.Template.Spec
	apart := pod.Affinity.PodAntiAffinity.Preferred[0].PodAffinityTerm
	selectors := []map[string]string{
		m.set.Selector.MatchLabels, m.budget.Selector.MatchLabels,
		pod.Affinity.PodAntiAffinity.Required[0].LabelSelector.MatchLabels,
		apart.LabelSelector.MatchLabels,
	}
	for name, s := range m.services {
		selectors = append(selectors, s.Selector)
		for _, p := range s.Ports {
			if got := m.port(p.TargetPort); got != p.Port {
				t.Errorf("port %d of the service %s leads to port %d", p.Port, name, got)
			}
		}
	}
	misses := func(s map[string]string) bool { return !maps.Equal(s, m.set.Template.Metadata.Labels) }
	nodes := m.services[m.set.ServiceName]
	for what, holds := range map[string]bool{
		"all selectors find the pods": !slices.ContainsFunc(selectors, misses),
		"pods have names before they are ready": nodes != nil && nodes.ClusterIP == "None" &&
			nodes.PublishNotReadyAddresses,
		"pods are spread over zones":     apart.TopologyKey == kubeZoneLabel,
		"pods start together":            m.set.PodManagementPolicy == "Parallel",
		"pods are evicted one at a time": m.budget.MaxUnavailable == 1,
		"services add no variables":      pod.EnableServiceLinks != nil && !*pod.EnableServiceLinks,
		"a node has 30 s to stop":        pod.TerminationGracePeriodSeconds >= 30,
		"a node does not run as root":    pod.SecurityContext.RunAsUser != 0,
	} {
		if !holds {
			t.Errorf("it does not hold that %s", what)
		}
	}
}
