-- The number and the value of the orders in each country and status, from two Debezium topics.
CREATE TABLE customers (
    id BIGINT PRIMARY KEY NOT ENFORCED,
    name STRING,
    country STRING
) WITH ($source_options, 'topic' = '$customers', 'format' = '$format');

CREATE TABLE orders (
    id BIGINT PRIMARY KEY NOT ENFORCED,
    customer_id BIGINT,
    status STRING,
    amount DECIMAL(10, 2),
    created TIMESTAMP(3)
) WITH ($source_options, 'topic' = '$input', 'format' = '$format');

CREATE TABLE order_totals (
    country STRING,
    status STRING,
    orders BIGINT,
    amount DECIMAL(38, 2),
    PRIMARY KEY (country, status) NOT ENFORCED
) WITH ($sink_options);

INSERT INTO order_totals
SELECT country, status, COUNT(*), SUM(amount)
FROM orders JOIN customers ON customer_id = customers.id
GROUP BY country, status;
