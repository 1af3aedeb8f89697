-- Total amount paid within ten seconds of ordering, by payment method.
--
--     flow sql -f examples/sql/paid_orders.sql

CREATE TABLE orders (
    id STRING,
    millis BIGINT,
    amount DECIMAL(10, 2),
    ts AS TO_TIMESTAMP_LTZ(millis, 3),
    WATERMARK FOR ts AS ts
) WITH ('connector' = 'filesystem', 'path' = 'examples/data/orders.txt', 'format' = 'csv');

CREATE TABLE payments (
    id STRING,
    millis BIGINT,
    kind STRING,
    ts AS TO_TIMESTAMP_LTZ(millis, 3),
    WATERMARK FOR ts AS ts
) WITH ('connector' = 'filesystem', 'path' = 'examples/data/payments.txt', 'format' = 'csv');

CREATE VIEW paid AS
SELECT orders.id, amount, kind
FROM orders JOIN payments ON orders.id = payments.id
    AND payments.ts BETWEEN orders.ts AND orders.ts + INTERVAL '10' SECOND;

SELECT * FROM paid;

SET 'execution.runtime-mode' = 'batch';

SELECT kind, SUM(amount) AS total FROM paid GROUP BY kind ORDER BY kind;
