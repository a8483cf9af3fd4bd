// This program runs in the kernel for each packet that a device receives. It gives plain DNS queries over UDP to the
// workers. All other packets go their usual way. After a change, run: go test ./dnsserver/xdp -run TestObject -update
//
// It includes no headers, so that the object depends only on this file and the compiler.

typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;

#define SECTION(name) __attribute__((section(name), used))

enum { XDP_PASS = 2, MAP_HASH = 1, MAP_XSK = 17 };
enum { ETHERNET = 14, TAG = 4, IPV4 = 20, IPV6 = 40, UDP = 8, DNS = 12 }; // lengths of headers
enum { MAX_TAGS = 2, MAX_FRAME = 1500 + ETHERNET + MAX_TAGS * TAG };

struct xdp_md {
	u32 data, data_end, data_meta, ingress_ifindex, rx_queue_index;
};

// A destination is where queries are sent to. All fields are as in the packet. An IPv4 address has the form ::ffff:a.b.c.d.
struct destination {
	u8 mac[6], port[2], address[16];
};

// The loader sets the sizes of both maps.
struct {
	int (*type)[MAP_HASH];
	int (*key_size)[sizeof(struct destination)];
	int (*value_size)[1];
} served SECTION(".maps");

struct {
	int (*type)[MAP_XSK];
	int (*key_size)[4];
	int (*value_size)[4];
} sockets SECTION(".maps");

static void *(*const map_lookup_elem)(void *map, const void *key) = (void *)1;
static long (*const redirect_map)(void *map, unsigned long key, unsigned long otherwise) = (void *)51;

static inline u16 number(const u8 *p) { return p[0] << 8 | p[1]; }

SECTION("xdp") int filter(struct xdp_md *packet)
{
	const u8 *frame = (u8 *)(long)packet->data, *end = (u8 *)(long)packet->data_end;
	const u8 *ip = frame + ETHERNET, *udp;
	struct destination to = {};
	u16 length; // of the datagram, as the IP header says

	if (frame + ETHERNET + IPV4 + UDP + DNS > end || frame + MAX_FRAME < end)
		return XDP_PASS;
#pragma unroll
	for (int i = 0; i < MAX_TAGS; i++)
		if (number(ip - 2) == 0x8100 || number(ip - 2) == 0x88a8)
			ip += TAG;

	if (number(ip - 2) == 0x0800) {
		udp = ip + IPV4;
		if (udp + UDP + DNS > end || ip[0] != 0x45 || ip[9] != 17) // another version, options, or not UDP
			return XDP_PASS;
		if (number(ip + 6) & 0x3fff) // a fragment
			return XDP_PASS;
		length = number(ip + 2) - IPV4;
		to.address[10] = to.address[11] = 0xff;
		__builtin_memcpy(to.address + 12, ip + 16, 4);
	} else if (number(ip - 2) == 0x86dd) {
		udp = ip + IPV6;
		if (udp + UDP + DNS > end || ip[0] >> 4 != 6 || ip[6] != 17) // fragments and options have headers of their own
			return XDP_PASS;
		length = number(ip + 4);
		__builtin_memcpy(to.address, ip + 24, 16);
	} else {
		return XDP_PASS;
	}
	// Other opcodes than QUERY need a socket, because their replies can come later. So does a PROXY header, which looks like one of them.
	if (number(udp + 4) != length || udp[UDP + 2] & 0x78)
		return XDP_PASS;

	__builtin_memcpy(to.mac, frame, 6);
	__builtin_memcpy(to.port, udp + 2, 2);
	if (!map_lookup_elem(&served, &to))
		return XDP_PASS;
	return redirect_map(&sockets, packet->rx_queue_index, XDP_PASS);
}

char _license[] SECTION("license") = "Apache-2.0";
