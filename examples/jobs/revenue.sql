-- Running total of the shop's revenue per article.
CREATE TABLE orders (article INT, price DECIMAL(10, 2)) WITH (
  'connector' = 'datagen',
  'rows-per-second' = '10',
  'fields.article.min' = '1',
  'fields.article.max' = '5',
  'fields.price.min' = '10',
  'fields.price.max' = '90'
);
CREATE TABLE revenue (article INT, total DECIMAL(38, 2)) WITH ('connector' = 'print');
INSERT INTO revenue SELECT article, SUM(price) FROM orders GROUP BY article;
