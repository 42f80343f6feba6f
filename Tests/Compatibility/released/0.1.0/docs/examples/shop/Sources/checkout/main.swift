import Foundation
import GAIAFleetClient
import Orders

guard CommandLine.arguments.count == 3, let url = ProcessInfo.processInfo.environment["GAIA_AMQP_URL"] else {
    print("usage: checkout place|approve KEY, with GAIA_AMQP_URL set")
    exit(64)
}
let (command, key) = (CommandLine.arguments[1], CommandLine.arguments[2])

do {
    try await FleetClient(url: url, name: "checkout").withConnection { client in
        // If the key is known, this adds no job. It returns a handle for the job that exists.
        let order = try await client.send(Order(item: "tea", cents: 250), key: key)
        print("sent \(order.identity)")
        if command == "approve" {
            try await order.signal(Order.approved, Approval(by: "ada"))
            print(try await order.value(within: .seconds(60)).parcel)
        }
    }
} catch {
    print("checkout: \(error)")
    exit(1)
}
