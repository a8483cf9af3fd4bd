package kubernetes

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/v2/lint"
	"helm.sh/helm/v4/pkg/chart/v2/lint/support"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
)

// example returns the guide's first cluster, and its releases.
func example(t *testing.T) (c *cluster, director, agent release) {
	c = followGuide(t)["eu-west"]
	return c, c.releases["nearcast-director"], c.releases["nearcast-agent"]
}

// editConfig returns the release with another text in nearcast.yaml.
func (r release) editConfig(old, new string) release {
	r.values = maps.Clone(r.values)
	r.values["config"] = strings.Replace(r.values["config"].(string), old, new, 1)
	return r
}

func (r release) rename(name string) release {
	r.name = name
	return r
}

func checkLint(t *testing.T, r release) {
	for _, m := range lint.RunAll(r.chart, r.values, r.namespace).Messages {
		if m.Severity > support.InfoSev {
			t.Errorf("lint: %v", m)
		}
	}
}

func TestDefaultsPassLint(t *testing.T) {
	for _, chart := range []string{"nearcast-director", "nearcast-agent"} {
		checkLint(t, release{namespace: "default", chart: root + "/deploy/helm/" + chart})
	}
}

const (
	commonOptions = `
image: {tag: v9, pullSecrets: [login]}
nodeSelector: {pool: dns}
tolerations: [{key: dns, operator: Exists}]
resources: {limits: {memory: 1Gi}}
`
	directorOptions = `
service: {splitProtocols: true, annotations: {a: all, b: all}}
state: {storageClass: fast, size: 2Gi}
directors:
  - {host: ns1.geo.example.com, address: "2001:db8::1", key: ns1.key, annotations: {a: own}}
  - {host: ns.example.net, address: 192.0.2.2, key: ns2.key}
`
	agentOptions = `externalDNS: {sources: [gateway-httproute], extraArgs: [--namespace=shop]}`
)

func TestCharts(t *testing.T) {
	c, director, agent := example(t)
	long := strings.Repeat("n", 53) // the longest name that Helm accepts
	for name, r := range map[string]release{
		"director":              director,
		"director with options": director.with(t, commonOptions+directorOptions),
		"director with a proxy": director.with(t, "service: {externalTrafficPolicy: Cluster}").editConfig("mesh:", "dns: {proxy_from: [10.0.0.0/8]}\nmesh:"),
		"director, long name":   director.with(t, directorOptions).rename(long).editConfig("nearcast-director-mesh", long[:52]+"-mesh.nearcast.svc"),
		"agent":                 agent,
		"agent with options":    agent.with(t, commonOptions+agentOptions),
		"agent alone":           agent.with(t, "externalDNS: {enabled: false}"),
		"agent, no secrets":     agent.editConfig("mesh:", "admin_token_file: tokens\ndns: {cookie_file: cookies, keys: [{name: a, secret_file: tsig}]}\nmesh:"),
		"agent, long name":      agent.rename(long),
	} {
		t.Run(name, func(t *testing.T) {
			checkLint(t, r.editConfig("join: [", "join: [test-release-nearcast-director-mesh:7946, ")) // lint has its own name for the release
			objects, _ := r.mustRender(t)
			for _, o := range objects {
				for _, label := range []string{"name", "instance", "version", "managed-by"} {
					if o.GetLabels()["app.kubernetes.io/"+label] == "" {
						t.Errorf("%T %s lacks the label %s", o, o.GetName(), label)
					}
				}
			}
			pods := makePods(t, objects)
			objects = append(objects, c.applied...)
			checkObjects(t, objects)
			for _, pod := range pods {
				checkRestricted(t, pod.Spec)
				pod.Status.PodIP = "10.1.2.3"
				checkConfig(t, prepare(t, t.TempDir(), objects, pod))
			}
		})
	}
}

// checkRestricted checks the security settings. Only external-dns may have the token for the Kubernetes API.
func checkRestricted(t *testing.T, pod corev1.PodSpec) {
	s := pod.SecurityContext
	if !*s.RunAsNonRoot || s.SeccompProfile.Type != corev1.SeccompProfileTypeRuntimeDefault || *pod.AutomountServiceAccountToken || pod.HostNetwork {
		t.Errorf("the pod is not restricted: %v", pod)
	}
	if user := fmt.Sprintf("USER %d:%d\n", *s.RunAsUser, *s.FSGroup); !strings.Contains(read(t, root, "Dockerfile"), user) {
		t.Errorf("the Dockerfile has no %s", user)
	}
	for _, v := range pod.Volumes {
		if v.Secret != nil && *v.Secret.DefaultMode != 0o440 || v.Name == "config" && v.Projected != nil && *v.Projected.DefaultMode != 0o440 {
			t.Errorf("the secrets of the volume %s must have the mode 0440", v.Name)
		}
	}
	for _, c := range pod.Containers {
		s := c.SecurityContext
		if *s.AllowPrivilegeEscalation || !*s.ReadOnlyRootFilesystem || !slices.Contains(s.Capabilities.Drop, "ALL") || s.Capabilities.Add != nil {
			t.Errorf("%s is not restricted: %v", c.Name, s)
		}
		for _, m := range c.VolumeMounts {
			if (m.Name == "token") != (c.Name == "external-dns") {
				t.Errorf("%s must not have the volume %s", c.Name, m.Name)
			}
		}
	}
}

func TestWrongValuesAreRefused(t *testing.T) {
	_, director, agent := example(t)
	for _, c := range []struct {
		release release
		want    string
	}{
		{release{name: "default", chart: director.chart}, "set directors"},
		{release{name: "default", chart: agent.chart}, "set keys"},
		{director.with(t, `config: ""`), "set config"},
		{director.with(t, `config: "a: ["`), "config: error"},
		{director.with(t, `sharedSecret: ""`), "set sharedSecret"},
		{director.with(t, `replicas: 3`), "replicas"},
		{director.with(t, `files: {nearcast.yaml: a}`), "nearcast.yaml"},
		{director.with(t, `service: {externalTrafficPolicy: Cluster}`), "dns.proxy_from"},
		{director.with(t, `directors: [{host: a.b, address: lb.example.com, key: a}]`), "address"},
		{director.with(t, `directors: [{host: a.b, address: 192.0.2.1, key: a}, {host: c.b, address: 192.0.2.2, key: a}]`), "its own key"},
		{director.rename("other"), "add other-nearcast-director-mesh:7946 to mesh.join"},
		{director.editConfig("/etc/nearcast-node/", ""), "set mesh.identity"},
		{agent.editConfig("/etc/nearcast-node/", ""), "set mesh.identity"},
		{agent.editConfig("connect:", "#"), "set mesh.connect"},
		{agent.with(t, `region: ""`), "set region"},
		{agent.with(t, `keys: [a, a]`), "keys"},
		{agent.with(t, `externalDNS: {sources: [crd]}`), "sources"},
	} {
		if _, _, err := c.release.render(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got the error %v, want %q", err, c.want)
		}
	}
}

func TestNotes(t *testing.T) {
	_, director, _ := example(t)
	for want, r := range map[string]release{
		blocks(t, "zone")[0] + "192.0.2.1:7947\n192.0.2.2:7947\n": director,
		// A name server outside of the zone needs no glue.
		"geo.example.com. NS ns1.geo.example.com.\ngeo.example.com. NS ns.example.net.\nns1.geo.example.com. AAAA 2001:db8::1\n" +
			"[2001:db8::1]:7947\n192.0.2.2:7947\n": director.with(t, directorOptions),
	} {
		_, notes := r.mustRender(t)
		got := ""
		for line := range strings.Lines(notes) {
			if line, ok := strings.CutPrefix(line, "  "); ok && !strings.HasPrefix(line, "kubectl ") {
				got += line
			}
		}
		if got != want {
			t.Errorf("the notes are:\n%s\nwant:\n%s", notes, want)
		}
	}
}

// Each director has its own address, and sees the addresses of clients. The API and the gossip are not public.
func TestServicesOfDirectors(t *testing.T) {
	_, director, _ := example(t)
	for want, r := range map[string]release{
		`192.0.2.1 [IPv4] Local map[]: 53/UDP 53/TCP 7947/TCP to nearcast-director-0
192.0.2.2 [IPv4] Local map[]: 53/UDP 53/TCP 7947/TCP to nearcast-director-1
--dns=0.0.0.0:5353`: director,
		`2001:db8::1 [IPv6] Local map[a:own b:all]: 53/UDP to nearcast-director-0
2001:db8::1 [IPv6] Local map[a:own b:all]: 53/TCP 7947/TCP to nearcast-director-0
192.0.2.2 [IPv4] Local map[a:all b:all]: 53/UDP to nearcast-director-1
192.0.2.2 [IPv4] Local map[a:all b:all]: 53/TCP 7947/TCP to nearcast-director-1
--dns=0.0.0.0:5353,[::]:5353`: director.with(t, directorOptions),
	} {
		objects, _ := r.mustRender(t)
		set, got := all[*appsv1.StatefulSet](objects)[0], ""
		mesh := named[*corev1.Service](t, objects, set.Namespace, set.Spec.ServiceName)
		if mesh.Spec.ClusterIP != corev1.ClusterIPNone || !mesh.Spec.PublishNotReadyAddresses {
			t.Errorf("%s must be headless, and list pods that are not ready", mesh.Name)
		}
		for _, s := range all[*corev1.Service](objects) {
			if s.Spec.Type != corev1.ServiceTypeLoadBalancer {
				continue
			}
			got += fmt.Sprintf("%s %v %s %v:", s.Spec.LoadBalancerIP, s.Spec.IPFamilies, s.Spec.ExternalTrafficPolicy, s.Annotations)
			for _, p := range s.Spec.Ports {
				got += fmt.Sprintf(" %d/%s", p.Port, p.Protocol)
			}
			for _, pod := range selectPods(makePods(t, objects), s.Namespace, s.Spec.Selector) {
				got += " to " + pod.Name
			}
			got += "\n"
		}
		if got += "--dns=" + flagValue(set.Spec.Template.Spec.Containers[0].Args, "--dns"); got != want {
			t.Errorf("got:\n%s\nwant:\n%s", got, want)
		}
	}
}

// An update or a drain stops the next pod as soon as a new one is ready. So a new pod must get its traffic some time before that.
func TestPodsStopOneAtATime(t *testing.T) {
	_, director, agent := example(t)
	for _, r := range []release{director, agent} {
		objects, _ := r.mustRender(t)
		if p := makePods(t, objects)[0].Spec.Containers[0].ReadinessProbe; p == nil || p.InitialDelaySeconds < 15 {
			t.Errorf("a pod of %s is ready at once", r.name)
		}
		for _, s := range all[*corev1.Service](objects) {
			if !s.Spec.PublishNotReadyAddresses {
				t.Errorf("%s has no pod until this pod is ready", s.Name)
			}
		}
	}
}

// external-dns can read its sources, and nothing else.
func TestExternalDNS(t *testing.T) {
	_, _, agent := example(t)
	const flags = "--provider=webhook --webhook-provider-url=http://127.0.0.1:8888 --registry=noop --policy=sync --events "
	for want, r := range map[string]release{
		flags + "--source=service --source=ingress; [][services pods nodes] [discovery.k8s.io][endpointslices] [networking.k8s.io][ingresses]": agent,
		flags + "--source=gateway-httproute --namespace=shop; [][namespaces] [gateway.networking.k8s.io][gateways httproutes]":                 agent.with(t, agentOptions),
		"": agent.with(t, "externalDNS: {enabled: false}"),
	} {
		objects, _ := r.mustRender(t)
		got := ""
		for _, c := range makePods(t, objects)[0].Spec.Containers[1:] {
			got += strings.Join(c.Args, " ") + ";"
		}
		for _, role := range all[*rbacv1.ClusterRole](objects) {
			for _, rule := range role.Rules {
				got += fmt.Sprintf(" %v%v", rule.APIGroups, rule.Resources)
				if !slices.Equal(rule.Verbs, []string{"get", "list", "watch"}) {
					t.Errorf("external-dns may %v %v", rule.Verbs, rule.Resources)
				}
			}
		}
		if got != want {
			t.Errorf("got:\n%s\nwant:\n%s", got, want)
		}
	}
}
