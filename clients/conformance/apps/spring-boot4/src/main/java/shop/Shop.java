package shop;

import horolog.Client;
import horolog.Task;
import horolog.TaskBinding;
import horolog.TaskDefinition;
import horolog.spring.HorologSchedule;
import java.math.BigDecimal;
import java.time.Duration;
import java.time.LocalDate;
import java.util.UUID;
import java.util.concurrent.TimeoutException;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** A web application with an embedded worker. Actuator serves {@code /health}. */
@SpringBootApplication
@RestController
public class Shop {
    record Order(UUID id, BigDecimal amount, LocalDate date) {}

    private final Client client;
    private final TaskDefinition<Order> orders;

    Shop(Client client, @Value("${spring.application.name}") String app) {
        this.client = client;
        this.orders = TaskDefinition.of(app, app, Order.class).named("orders.place");
    }

    public static void main(String[] args) {
        SpringApplication.run(Shop.class, args);
    }

    @Bean
    TaskBinding<Order> placeOrder() {
        return orders.handledBy((order, job) -> order.amount() + " on " + order.date());
    }

    @HorologSchedule(id = "${spring.application.name}.report", cron = "0 9 * * MON-FRI")
    String report() {
        return "reported";
    }

    @PostMapping("/orders")
    String order() throws TimeoutException, InterruptedException {
        Task task = client.enqueue(
                orders, new Order(UUID.randomUUID(), new BigDecimal("19.90"), LocalDate.of(2027, 1, 31)));
        return client.await(task.app(), task.id(), Duration.ofMinutes(1)).result();
    }

    @PostMapping("/hook")
    String hook() {
        return "received";
    }
}
