// A client of a cluster with users, in C: it appends an event, receives it live, and reads it back.
#include <nats/nats.h>
#include <stdio.h>

static int check(natsStatus s, const char *what) {
	if (s == NATS_OK) return 0;
	fprintf(stderr, "%s: %s\n", what, natsStatus_GetText(s));
	return 1;
}

static int ask(natsConnection *nc, const char *subject, const char *request) {
	natsMsg *reply = NULL;
	if (check(natsConnection_RequestString(&reply, nc, subject, request, 20000), subject)) return 1;
	printf("%.*s\n", natsMsg_GetDataLength(reply), natsMsg_GetData(reply));
	natsMsg_Destroy(reply);
	return 0;
}

int main(int argc, char **argv) { // URL, file of credentials
	natsOptions *opts = NULL;
	natsConnection *nc = NULL;
	natsSubscription *live = NULL;
	natsMsg *event = NULL;
	if (argc != 3) return 2;
	if (check(natsOptions_Create(&opts), "options") || check(natsOptions_SetURL(opts, argv[1]), "url") ||
	    check(natsOptions_SetUserCredentialsFromFiles(opts, argv[2], NULL), "credentials") || check(natsConnection_Connect(&nc, opts), "connect") ||
	    check(natsConnection_SubscribeSync(&live, nc, "es.orders.event.>"), "subscribe"))
		return 1;
	if (ask(nc, "es.orders.write.append.order-42", "{\"events\":[{\"type\":\"OrderPlaced\"}]}") || ask(nc, "es.orders.read.stream.order-42", "") ||
	    ask(nc, "es.config.read.whoami", "") || check(natsSubscription_NextMsg(&event, live, 20000), "live event"))
		return 1;
	printf("live: %s\n", natsMsg_GetSubject(event));
	return 0;
}
