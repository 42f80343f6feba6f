import GAIAFleetMonitoring
import Orders

/// Stands in for the client of your payment provider.
struct DemoBank: Bank {
    let logger: Logger

    func charge(cents: Int, key: String) -> String {
        logger.info("charged \(cents) cents")
        return "payment-of-\(cents)"
    }

    func refund(payment: String, key: String) { logger.info("refunded \(payment)") }
    func payOut(to account: String, key: String) { logger.info("paid out to \(account)") }
}

await FleetService.run("shop") { settings, logger in
    let shop = Shop(bank: DemoBank(logger: logger))
    return try Monitoring().services(settings, definitions: shop.definitions, logger: logger)
}
