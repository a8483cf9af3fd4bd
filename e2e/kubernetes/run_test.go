package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// expand replaces each $(NAME) with the container's variable, as the kubelet does.
func expand(t *testing.T, pod *corev1.Pod, c corev1.Container, text string) string {
	fields := map[string]string{"metadata.name": pod.Name, "status.podIP": pod.Status.PodIP}
	for key, value := range pod.Labels {
		fields["metadata.labels['"+key+"']"] = value
	}
	for _, v := range c.Env {
		text = strings.ReplaceAll(text, "$("+v.Name+")", fields[v.ValueFrom.FieldRef.FieldPath])
	}
	if strings.Contains(text, "$(") {
		t.Fatalf("%s has an unknown variable: %s", pod.Name, text)
	}
	return text
}

func flagValue(args []string, name string) string {
	for _, arg := range args {
		if value, ok := strings.CutPrefix(arg, name+"="); ok {
			return value
		}
	}
	return ""
}

// writeVolume writes or updates a folder as the kubelet does. Each file is a link through the link "..data", and an update replaces only this link.
func writeVolume(t *testing.T, dir string, files map[string]string) {
	version, data := fmt.Sprint("..", rand.Int()), filepath.Join(dir, "..data")
	for name, text := range files {
		write(t, filepath.Join(dir, version, name), text)
	}
	old, _ := os.Readlink(data) // "" for a new folder
	err := errors.Join(os.MkdirAll(dir, 0o700), os.Symlink(version, data+"_tmp"), os.Rename(data+"_tmp", data))
	if old != "" {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, old)))
	} else {
		for name := range files {
			err = errors.Join(err, os.Symlink("..data/"+name, filepath.Join(dir, name)))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// prepare writes the volumes of the pod's first container into dir. It returns the container's arguments, with paths in this folder.
// edits are pairs of old and new text for the files.
func prepare(t *testing.T, dir string, objects []metav1.Object, pod *corev1.Pod, edits ...string) (args []string) {
	c, edit := pod.Spec.Containers[0], strings.NewReplacer(slices.Concat(edits, []string{": /", ": " + dir + "/"})...)
	for _, mount := range c.VolumeMounts {
		files := map[string]string{}
		for path, text := range mountedFiles(t, objects, pod, c, mount) {
			files[filepath.Base(path)] = edit.Replace(text)
		}
		if mount.SubPathExpr != "" {
			write(t, dir+mount.MountPath, files[filepath.Base(mount.MountPath)])
		} else if len(files) > 0 {
			writeVolume(t, dir+mount.MountPath, files)
		}
	}
	state := flagValue(c.Args, "--state")
	if c.Args[0] != "demo" && !slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == state && !m.ReadOnly }) {
		t.Errorf("%s cannot write to its state folder %q", pod.Name, state)
	}
	for _, arg := range c.Args {
		args = append(args, strings.Replace(expand(t, pod, c, arg), "=/", "="+dir+"/", 1))
	}
	return args
}

// checkConfig runs "nearcast check" with the flags of a node. A warning about the configuration is an error.
func checkConfig(t *testing.T, args []string) {
	out, err := exec.Command(nearcast, append([]string{"check"}, args[1:]...)...).CombinedOutput()
	if err != nil || regexp.MustCompile(`(?m)^warning: \S+nearcast.yaml`).Match(out) {
		t.Errorf("nearcast check %v: %v\n%s", args[1:], err, out)
	}
}

// start runs nearcast until the test ends. The pod's address replaces the addresses on which the container listens.
func start(t *testing.T, pod *corev1.Pod, args []string) {
	for i := range args {
		args[i] = regexp.MustCompile(`=(0\.0\.0\.0|127\.0\.0\.1)?:`).ReplaceAllString(args[i], "="+pod.Status.PodIP+":")
	}
	var log strings.Builder
	cmd := exec.CommandContext(t.Context(), nearcast, args...)
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test has killed it
		if t.Failed() {
			t.Logf("%s %v:\n%s", pod.Name, args, &log)
		}
	})
}

// waitFor waits until get returns a text with all of these parts.
func waitFor(t *testing.T, get func() string, parts ...string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		got := get()
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(got, part) }) {
			return
		} else if time.Now().After(end) {
			t.Fatalf("want %q, got:\n%s", parts, got)
		}
	}
}

// request returns a function that sends a request, and returns the status and the body, or the error.
func request(method, url, body string) func() string {
	return func() string {
		r, err := http.NewRequest(method, url, strings.NewReader(body))
		if err != nil {
			return err.Error()
		}
		r.Header.Set("Content-Type", "application/external.dns.webhook+json;version=1")
		reply, err := (&http.Client{Timeout: 15 * time.Second}).Do(r)
		if err != nil {
			return err.Error()
		}
		defer reply.Body.Close()
		text, _ := io.ReadAll(reply.Body)
		return reply.Status + "\n" + string(text)
	}
}

// query returns a function that asks a director for the addresses of a name, as a client in a /24.
func query(protocol, server, name, client string) func() string {
	return func() string {
		m := new(dns.Msg).SetQuestion(name+".", dns.TypeA).SetEdns0(1232, false)
		m.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: 24, Address: net.ParseIP(client)}}
		reply, _, err := (&dns.Client{Net: protocol}).Exchange(m, server)
		if err != nil {
			return err.Error()
		}
		return strings.Join(strings.Fields(fmt.Sprint(reply.Answer)), " ")
	}
}

// forward returns the address in a pod to which a load balancer sends traffic for "address:port".
func forward(t *testing.T, objects []metav1.Object, pods []*corev1.Pod, public string, protocol corev1.Protocol) string {
	for _, s := range all[*corev1.Service](objects) {
		for _, p := range s.Spec.Ports {
			if fmt.Sprintf("%s:%d", s.Spec.LoadBalancerIP, p.Port) == public && p.Protocol == protocol {
				pod := selectPods(pods, s.Namespace, s.Spec.Selector)[0]
				return fmt.Sprintf("%s:%d", pod.Status.PodIP, containerPort(t, p.TargetPort, protocol, pod.Spec.Containers...))
			}
		}
	}
	t.Fatalf("no load balancer has %s %s", public, protocol)
	return ""
}

// serveClusterDNS imitates the DNS of a cluster for one headless Service. It lists the first of the pods, as many as ready says.
func serveClusterDNS(t *testing.T, name string, pods []*corev1.Pod, ready *atomic.Int32) (address string) {
	conn := must(net.ListenPacket("udp", "127.0.0.1:0"))(t)
	context.AfterFunc(t.Context(), func() { conn.Close() })
	go dns.ActivateAndServe(nil, conn, dns.HandlerFunc(func(w dns.ResponseWriter, m *dns.Msg) {
		reply, q := new(dns.Msg).SetReply(m), m.Question[0]
		reply.Authoritative = true
		for _, pod := range pods[:ready.Load()] {
			if q.Name == name && q.Qtype == dns.TypeA {
				reply.Answer = append(reply.Answer, &dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(pod.Status.PodIP)})
			}
		}
		w.WriteMsg(reply)
	}))
	return conn.LocalAddr().String()
}

// TestGuideRuns starts a process for each pod of the guide, with the pod's arguments and files. Each pod has its own loopback address.
// The test itself imitates the load balancers, the DNS of the clusters, Prometheus and external-dns.
func TestGuideRuns(t *testing.T) {
	if _, err := os.Stat("/proc/net"); err != nil {
		t.Skip("needs Linux, which has many loopback addresses")
	}
	clusters, network := followGuide(t), fmt.Sprintf("127.%d.", 100+rand.N(100))
	objects, pods := map[string][]metav1.Object{}, map[string][]*corev1.Pod{}
	regions := []string{"eu-west", "us-east"}
	for i, region := range regions {
		objects[region] = clusters[region].objects(t)
		pods[region] = makePods(t, objects[region])
		for j, pod := range pods[region] {
			pod.Status.PodIP = fmt.Sprintf("%s%d.%d", network, i, j+1)
		}
	}
	conf := unmarshal[config](t, read(t, examples, "nearcast.yaml"))
	home := regions[0]
	join, port, _ := strings.Cut(conf.Mesh.Join[0], ":")
	directors := selectPods(pods[home], "nearcast", named[*corev1.Service](t, objects[home], "nearcast", join).Spec.Selector)
	prometheus := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer prometheus.Close()
	go http.Serve(prometheus, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "# TYPE %[1]s untyped\n%[1]s{instance=\"\"} 12 1700000000000\n", r.FormValue("match[]"))
	}))
	addresses := []string{
		conf.Mesh.Join[0], directors[0].Status.PodIP + ":" + port,
		"198.51.100.0/24", network + "0.0/16",
		"prometheus.monitoring.svc.cluster.local:9090", prometheus.Addr().String(),
	}
	for _, public := range conf.Mesh.Connect {
		addresses = append(addresses, public, forward(t, objects[home], pods[home], public, corev1.ProtocolTCP))
	}

	// The regions share one imitation of the cluster's DNS, because all nodes must have the same configuration.
	var ready atomic.Int32
	ready.Store(1)
	backends := conf.Regions[0].Backends
	name := strings.Split(backends.DNS, ".")
	headless := named[*corev1.Service](t, objects[home], name[1], name[0])
	if headless.Spec.ClusterIP != corev1.ClusterIPNone {
		t.Errorf("%s is not headless", headless.Name)
	}
	server := serveClusterDNS(t, backends.DNS, selectPods(pods[home], headless.Namespace, headless.Spec.Selector), &ready)
	addresses = append(addresses, "dns: "+backends.DNS, "server: "+server+"\n      dns: "+backends.DNS)

	dir := t.TempDir()
	for _, region := range regions {
		for _, pod := range pods[region] {
			start(t, pod, prepare(t, filepath.Join(dir, region, pod.Name), objects[region], pod, addresses...))
		}
	}
	answers := map[string]string{}
	var host string
	for _, region := range regions {
		web := named[*corev1.Service](t, objects[region], "shop", "web")
		target := selectPods(pods[region], web.Namespace, web.Spec.Selector)[0].Status.PodIP // in place of the load balancer's address
		const prefix = "external-dns.alpha.kubernetes.io/"
		host = web.Annotations[prefix+"hostname"]
		ttl := web.Annotations[prefix+"ttl"]
		answers[region] = fmt.Sprintf("[%s. %s IN A %s]", host, ttl, target)
		for _, pod := range pods[region] {
			c := pod.Spec.Containers[0]
			for _, probe := range probes(c) {
				waitFor(t, request("GET", fmt.Sprintf("http://%s:%d%s", pod.Status.PodIP, containerPort(t, probe.Port, "", c), probe.Path), ""), "200 OK")
			}
			for _, externalDNS := range pod.Spec.Containers[1:] {
				url := strings.Replace(flagValue(externalDNS.Args, "--webhook-provider-url"), "127.0.0.1", pod.Status.PodIP, 1)
				waitFor(t, request("GET", url, ""), "200 OK", "apps.geo.example.com")
				waitFor(t, request("POST", url+"/records", fmt.Sprintf(`{"create":[{"dnsName":%q,"recordType":"A","recordTTL":%s,"targets":[%q]}]}`, host, ttl, target)), "204 No Content")
			}
		}
	}

	for _, public := range conf.Mesh.Connect {
		ip, _, _ := strings.Cut(public, ":")
		for _, protocol := range []corev1.Protocol{corev1.ProtocolUDP, corev1.ProtocolTCP} {
			director, protocol := forward(t, objects[home], pods[home], ip+":53", protocol), strings.ToLower(string(protocol))
			waitFor(t, query(protocol, director, host, "193.0.6.0"), answers["eu-west"])
			waitFor(t, query(protocol, director, host, "128.112.0.0"), answers["us-east"])
		}
	}
	metric := all[*autoscalingv2.HorizontalPodAutoscaler](manifests(t))[0].Spec.Metrics[0].External.Metric.Name
	for _, count := range []int32{1, 2} { // "kubectl scale" adds a pod
		ready.Store(count)
		for _, d := range directors {
			waitFor(t, request("GET", "http://"+d.Status.PodIP+":8053/metrics", ""), metric+`{region="eu-west"} 12`,
				fmt.Sprintf("nearcast_region_live_capacity{region=\"eu-west\"} %v\n", float64(count)*backends.Capacity))
		}
	}
	for _, d := range directors { // with a shared key or name, or with different files, status has a warning
		waitFor(t, request("GET", "http://"+d.Status.PodIP+":8053/api/v1/status", ""), `"warnings": []`+"\n}",
			`"nearcast-director-0"`, `"nearcast-director-1"`, `"eu-west-0"`, `"eu-west-1"`, `"us-east-0"`, `"us-east-1"`)
	}

	// "helm upgrade" changes the ConfigMap, and the director reloads it.
	d := directors[0]
	prepare(t, filepath.Join(dir, home, d.Name), objects[home], d, append(addresses, "$TTL 3600\n", "$TTL 1800\n")...)
	waitFor(t, query("udp", forward(t, objects[home], pods[home], "192.0.2.1:53", corev1.ProtocolUDP), "ns1.geo.example.com", "193.0.6.0"), " 1800 IN A ")
}
